#!/bin/sh
# Publishes the draft of the tag $GITHUB_REF_NAME, and moves its major tag, such as v0. A patch of an
# older version moves no tag back, and does not become the latest release. Needs all tags.
set -eu
tag=$GITHUB_REF_NAME
major=${tag%%.*}

# Succeeds unless a major tag that matches $1 points to a higher version. Other tags do not count:
# their release may have failed.
is_highest() {
    published=$(git tag | grep -Ex "$1" | xargs -I @ git tag --points-at '@^{commit}')
    versions=$(printf '%s\n' "$published" "$tag" | grep -Ex 'v[0-9]+(\.[0-9]+){2}')
    [ "$(echo "$versions" | sort --version-sort | tail -n 1)" = "$tag" ]
}

commit=$(git rev-parse --verify "$tag^{commit}")
if is_highest 'v[0-9]+'; then latest=true; else latest=false; fi
gh release edit "$tag" --draft=false --latest=$latest
if is_highest "$major"; then
    gh api --method PATCH "repos/$GH_REPO/git/refs/tags/$major" -f sha="$commit" -F force=true ||
        gh api --method POST "repos/$GH_REPO/git/refs" -f ref="refs/tags/$major" -f sha="$commit"
fi
