"""Runs every scenario with its valid request, and with each variation of that request."""

import functools
from collections.abc import Callable, Iterator

from kafka_protocol.kafka_comparison.case import Case
from kafka_protocol.kafka_comparison.scenarios import SCENARIOS, Scenario
from kafka_protocol.kafka_comparison.variations import Variation, all_fields, variations
from support.kafka_schemas import Api, Message

type Script = Callable[[Case], None]


def scripts(apis: dict[str, Api], served: dict[str, list[int]]) -> Iterator[tuple[str, Script]]:
    """Yields the title and the script of each case."""
    uncovered = served.keys() - {scenario.api for scenario in SCENARIOS}
    assert not uncovered, f"these APIs have no scenario: {uncovered}"

    for scenario in SCENARIOS:
        versions = [version for version in served[scenario.api] if version >= scenario.first_version]
        for version in versions:
            for variation in [None, *chosen_variations(apis[scenario.api], scenario, version, versions)]:
                words = [scenario.api, f"v{version}", scenario.title, str(variation or "valid")]
                yield " ".join(filter(None, words)), functools.partial(run, scenario, version, variation)


def chosen_variations(api: Api, scenario: Scenario, version: int, versions: list[int]) -> list[Variation]:
    """Returns all variations for the oldest and the newest version, and for each one that adds a field to the request."""
    adds_field = any(version in (field.versions.start, field.nullable_versions.start) for field in all_fields(api.request))
    if version not in (versions[0], versions[-1]) and not adds_field:
        return []

    standard = list(variations(api.request, version))
    scalars = dict.fromkeys(it.path for it in standard if not it.path[-1].is_list)
    further = [Variation(path, value) for path in scalars for value in scenario.values.get(path[-1].name, [])]
    return standard + further


def run(scenario: Scenario, version: int, variation: Variation | None, case: Case) -> None:
    case.version = version
    steps = scenario.steps(case)
    request = next(steps)
    if variation:
        request = variation.apply(request, case)
    if request is None:
        return

    case.request = request
    if scenario.api == "Produce" and request["Acks"] == 0:
        produce_without_response(case, request)
    else:
        case.observe(scenario.api, request, version)
    next(steps, None)


def produce_without_response(case: Case, request: Message) -> None:
    """Sends the request, and then repeats it with a response, whose offset shows the first one's effect."""
    case.server.connection.send(case.server.apis["Produce"], case.version, request)
    case.observe("Produce", request | {"Acks": -1}, case.version)
