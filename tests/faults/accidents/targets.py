"""All pairs of target and accident."""

from . import files, folders, objects, znodes


def pairs(templates):
    """For each pair, the templates in which it is possible, each with the accidents that are its instances there."""
    found = {}
    for template in templates:
        instances = {}
        for family in files, znodes, folders, objects:
            for accident in family.accidents(template):
                instances.setdefault(accident.pair, []).append(accident)
        for pair, accidents in instances.items():
            found.setdefault(pair, []).append((template, accidents))
    return found
