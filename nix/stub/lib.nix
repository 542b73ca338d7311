# What our files use of nixpkgs' `lib`, for values as simple as ours.

let
  inherit (builtins)
    all
    attrNames
    concatLists
    concatMap
    concatStringsSep
    elem
    filter
    foldl'
    head
    isAttrs
    isFunction
    isList
    isPath
    length
    listToAttrs
    mapAttrs
    pathExists
    removeAttrs
    zipAttrsWith
    ;

  kind = value: value._type or null;
  isTable = value: isAttrs value && kind value == null && !(value ? outPath);

  # A module with those that it imports.
  open =
    given: module:
    let
      read = if isPath module then import module else module;
      opened = if isFunction read then read given else read;
      own = if opened ? config || opened ? options then opened else { config = removeAttrs opened [ "imports" ]; };
    in
    concatMap (open given) (opened.imports or [ ]) ++ [ own ];

  mergeOptions = zipAttrsWith (
    _: found: if length found == 1 || kind (head found) == "option" then head found else mergeOptions found
  );

  # What is said about one name. Conditions move inwards, since they may depend on other values.
  inside =
    name: said:
    if kind said == "if" then
      map (mkIf said.condition) (inside name said.content)
    else if said ? ${name} then
      [ said.${name} ]
    else
      [ ];
  names = said: if kind said == "if" then names said.content else attrNames said;

  values =
    path: options: said:
    let
      unknown = filter (name: !(options ? ${name})) (concatMap names said);
      value =
        name: option:
        let
          here = path ++ [ name ];
          about = concatMap (inside name) said;
        in
        if kind option != "option" then
          values here option about
        else
          merge here (about ++ (if option ? default then [ (mkWeak 2 option.default) ] else [ ]));
    in
    if unknown != [ ] then
      throw "there is no option ${concatStringsSep "." (path ++ [ (head unknown) ])}"
    else
      mapAttrs value options;

  # All that applies, each with how weak it is.
  applying =
    said:
    if kind said == "if" then
      (if said.condition then applying said.content else [ ])
    else if kind said == "weak" then
      [ said ]
    else
      [ (mkWeak 0 said) ];

  merge =
    path: said:
    let
      found = concatMap applying said;
      strongest = foldl' (least: each: if each.weakness < least then each.weakness else least) 9 found;
      contents = map (each: each.content) (filter (each: each.weakness == strongest) found);
      name = concatStringsSep "." path;
    in
    if contents == [ ] then
      throw "the option ${name} has no value"
    else if all isTable contents then
      zipAttrsWith (key: merge (path ++ [ key ])) contents
    else if all isList contents then
      concatLists contents
    else if all (each: each == head contents) contents then
      head contents
    else
      throw "the option ${name} has several values";

  mkWeak = weakness: content: {
    _type = "weak";
    inherit weakness content;
  };
  mkIf = condition: content: {
    _type = "if";
    inherit condition content;
  };
  mkOption = option: option // { _type = "option"; };
in

{
  inherit mkIf mkOption;
  mkDefault = mkWeak 1;
  mkEnableOption =
    what:
    mkOption {
      description = "Whether to enable ${what}.";
      default = false;
    };

  # Types are not checked.
  types = {
    attrsOf = _: null;
    package = null;
    path = null;
    submodule = _: null;
  };

  evalModules =
    { modules, arguments }:
    let
      given = arguments // {
        inherit config;
      };
      opened = concatMap (open given) modules;
      config = values [ ] (mergeOptions (map (module: module.options or { }) opened)) (
        map (module: module.config or { }) opened
      );
    in
    config;

  fileset = {
    unions = paths: paths;
    toSource =
      { root, fileset }:
      let
        missing = filter (path: !pathExists path) fileset;
      in
      if missing == [ ] then { inherit root fileset; } else throw "${toString (head missing)} does not exist";
  };

  genAttrs =
    names: value:
    listToAttrs (
      map (name: {
        inherit name;
        value = value name;
      }) names
    );
  importTOML = path: builtins.fromTOML (builtins.readFile path);
  inherit listToAttrs mapAttrs;
  mapAttrsToList = value: set: map (name: value name set.${name}) (attrNames set);
  literalMD = text: text;
  licenses = {
    asl20 = "Apache-2.0";
    mit = "MIT";
  };
}
