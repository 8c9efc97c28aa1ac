"""Requests for the same question share one read."""

import asyncio
from itertools import count

import pytest

from relay_client.web.shared_answers import SharedAnswers


def test_an_answer_is_read_once_for_each_question_until_it_is_old():
    now = [0.0]
    answers = SharedAnswers(30, lambda: now[0])
    reads = count()

    async def read():
        return next(reads)

    async def ask(*questions):
        return await asyncio.gather(*(answers.get(question, read) for question in questions))

    assert asyncio.run(ask("a", "a", "b")) == [0, 0, 1]
    assert asyncio.run(ask("a")) == [0]
    now[0] = 30
    assert asyncio.run(ask("a")) == [2]


def test_a_cancelled_request_leaves_the_read_to_the_others_and_a_failure_is_not_kept():
    async def scenario():
        answers = SharedAnswers(30)
        started = asyncio.Event()
        finished = asyncio.Event()

        async def fail():
            raise LookupError

        async def read():
            started.set()
            await finished.wait()
            return "read"

        with pytest.raises(LookupError):
            await answers.get("a", fail)
        first = asyncio.create_task(answers.get("a", read))
        second = asyncio.create_task(answers.get("a", fail))
        await started.wait()
        first.cancel()
        finished.set()
        return await second

    assert asyncio.run(scenario()) == "read"
