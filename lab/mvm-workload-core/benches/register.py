"""A register as a user's model, to compare with the built-in one. As in Jepsen, a change returns its value."""


class Model:
    keys = 5

    def __init__(self) -> None:
        self.value: object = None

    def read(self) -> object:
        return self.value

    def write(self, value: object) -> object:
        self.value = value
        return ...

    def cas(self, old: object, new: object) -> object:
        if self.value != old:
            return False
        self.value = new
        return [old, new]
