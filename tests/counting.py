#!/usr/bin/env python3
"""Tests how benches/instructions.py reads a profile, and that its comparison can fail."""

import sys
import unittest
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "benches"))
from callgrind import ALLOCATES, Profile, plain_name
from instructions import PERIODIC, over_budget, regressions

DUMP = """ob=distdb
fn=distdb::kv::get
0x1000 300
cfn=mi_wmalloc_small
calls=4 0x2000
0x1004 200
fn=distdb::kv::get'2
0x1000 50
fn=mi_wmalloc_small
0x2000 200
"""


def compared(instructions, allocations, name="read", kinds=("instructions", "allocations")):
    counted = {name: {"instructions": instructions, "allocations": allocations}}
    return list(regressions(counted, {"read": {"instructions": 10_000, "allocations": 2}}, kinds))


class Counting(unittest.TestCase):
    def test_a_callee_is_counted_once(self):
        profile = Profile.parse(DUMP.splitlines())
        self.assertEqual(profile.by_layer(), {"kv": 350, "allocator": 200})
        self.assertEqual(profile.calls_of(ALLOCATES), 4)
        self.assertEqual(next(profile.call_graph(2)), "275 (own 175) kv::get")

    def test_idle_work_is_subtracted_in_proportion_to_the_time(self):
        profile = Profile.parse(DUMP.splitlines(), seconds=2)
        profile.subtract_idle(Profile.parse(DUMP.splitlines(), seconds=4))
        self.assertEqual(profile.by_layer(), {"kv": 175, "allocator": 100})
        self.assertEqual(profile.calls_of(ALLOCATES), 2)

    def test_names_have_no_type_arguments(self):
        for symbol, expected in [
            ("<distdb::Reading>::sample_since'2", "distdb::Reading::sample_since"),
            ("<alloc::vec::Vec<distdb::Row>>::push", "alloc::vec::Vec::push"),
            ("core::mem::drop::<fn() -> u8, <distdb::A as B>::f::{closure#1}>", "core::mem::drop"),
            ("<distdb::Scan<u8> as Iterator>::next::{closure#0}", "<distdb::Scan as Iterator>::next::{{closure}}"),
        ]:
            self.assertEqual(plain_name(symbol), expected)

    def test_only_whole_periodic_tasks_are_set_apart(self):
        task = "distdb_shard::shard::demand::measure::{closure#0}"
        for callee, expected in [(task, 200), (task + "::{closure#1}", 0), ("distdb::kv::put", 0)]:
            profile = Profile.parse(DUMP.replace("mi_wmalloc_small", callee).splitlines())
            self.assertEqual(profile.instructions_in(PERIODIC), expected, callee)

    def test_five_percent_more_instructions_fail(self):
        self.assertEqual(compared(10_499, 2), [])
        self.assertEqual(compared(10_500, 2), ["read: 10500 instructions, but 10000 are recorded"])

    def test_one_more_allocation_fails(self):
        self.assertEqual(compared(50_000, 2.3, kinds=["allocations"]), [])
        self.assertEqual(compared(50_000, 3, kinds=["allocations"]), ["read: 3 allocations, but 2 are recorded"])

    def test_a_count_over_its_budget_fails(self):
        self.assertEqual(list(over_budget({"read": {"instructions": 21_000}, "join": {"instructions": 99_000}})), [])
        exceeded = list(over_budget({"read": {"instructions": 21_001}}))
        self.assertEqual(exceeded, ["read: 21001 instructions, but the budget is 21000"])

    def test_an_operation_without_a_record_fails(self):
        self.assertEqual(compared(1, 0, "new", ["allocations"]), ["new: no allocations are recorded"])


if __name__ == "__main__":
    unittest.main()
