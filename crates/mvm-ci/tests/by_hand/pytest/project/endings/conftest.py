"""Stands for a plugin that reruns tests."""


def pytest_runtest_protocol(item):
    item.user_properties.append(("offered", item.name))
