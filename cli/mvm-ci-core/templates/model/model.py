"""The seats of a show, as a correct system keeps them. mvm-ci checks all results against this."""

from random import Random


class Model:
    keys = 3  # So many shows are on sale at a time, each with a Model of its own.

    def __init__(self) -> None:
        self.guests: dict[int, int] = {}

    def draw(self, random: Random, unique: int) -> tuple[str, object]:
        seat = random.randrange(2)
        return random.choice([("book", {"seat": seat, "guest": unique}), ("cancel", seat), ("bookings", None)])

    def book(self, seat: int, guest: int) -> bool:
        if seat in self.guests:
            return False
        self.guests[seat] = guest
        return True

    def cancel(self, seat: int) -> bool:
        return self.guests.pop(seat, None) is not None

    def bookings(self) -> list[tuple[int, int]]:
        return sorted(self.guests.items())
