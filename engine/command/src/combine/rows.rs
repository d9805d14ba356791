//! The command table rows of the set operations, SORT, ZRANGESTORE, LMPOP and ZMPOP.

use super::combiners::run_in_slot;
use super::pops;
use crate::row::commands;
use crate::spec::Command;
use crate::spec::Place::Slot;

pub(crate) const ROWS: &[Command] = commands! {
    "lmpop" -4 [WRITE MOVABLEKEYS] (COUNTED) List "7.0.0" Slot(pops::lmpop),
        "Pop elements from the first non-empty list";
    "zmpop" -4 [WRITE MOVABLEKEYS] (COUNTED) SortedSet "7.0.0" Slot(pops::zmpop),
        "Pop members from the first non-empty sorted set";
    "sinter" -2 [READONLY] (1 -1 1) Set "1.0.0" Slot(run_in_slot),
        "Get the intersection of sets";
    "sunion" -2 [READONLY] (1 -1 1) Set "1.0.0" Slot(run_in_slot),
        "Get the union of sets";
    "sdiff" -2 [READONLY] (1 -1 1) Set "1.0.0" Slot(run_in_slot),
        "Get the difference of sets";
    "sintercard" -3 [READONLY MOVABLEKEYS] (COUNTED) Set "7.0.0" Slot(run_in_slot),
        "Count the members of the intersection of sets";
    "sinterstore" -3 [WRITE DENYOOM] (1 -1 1) Set "1.0.0" Slot(run_in_slot),
        "Store the intersection of sets";
    "sunionstore" -3 [WRITE DENYOOM] (1 -1 1) Set "1.0.0" Slot(run_in_slot),
        "Store the union of sets";
    "sdiffstore" -3 [WRITE DENYOOM] (1 -1 1) Set "1.0.0" Slot(run_in_slot),
        "Store the difference of sets";
    "zinter" -3 [READONLY MOVABLEKEYS] (COUNTED) SortedSet "6.2.0" Slot(run_in_slot),
        "Get the intersection of sorted sets";
    "zunion" -3 [READONLY MOVABLEKEYS] (COUNTED) SortedSet "6.2.0" Slot(run_in_slot),
        "Get the union of sorted sets";
    "zdiff" -3 [READONLY MOVABLEKEYS] (COUNTED) SortedSet "6.2.0" Slot(run_in_slot),
        "Get the difference of sorted sets";
    "zintercard" -3 [READONLY MOVABLEKEYS] (COUNTED) SortedSet "7.0.0" Slot(run_in_slot),
        "Count the members of the intersection of sorted sets";
    "zinterstore" -4 [WRITE DENYOOM MOVABLEKEYS] (ONE_AND_COUNTED) SortedSet "2.0.0"
        Slot(run_in_slot),
        "Store the intersection of sorted sets";
    "zunionstore" -4 [WRITE DENYOOM MOVABLEKEYS] (ONE_AND_COUNTED) SortedSet "2.0.0"
        Slot(run_in_slot),
        "Store the union of sorted sets";
    "zdiffstore" -4 [WRITE DENYOOM MOVABLEKEYS] (ONE_AND_COUNTED) SortedSet "6.2.0"
        Slot(run_in_slot),
        "Store the difference of sorted sets";
    "zrangestore" -5 [WRITE DENYOOM] (1 2 1) SortedSet "6.2.0" Slot(run_in_slot),
        "Store a range of members";
    "sort" -2 [WRITE DENYOOM MOVABLEKEYS DANGEROUS] (ONE_AND_STORE) Generic "1.0.0"
        Slot(run_in_slot),
        "Sort a list, set or sorted set, and get or store the result";
    "sort_ro" -2 [READONLY MOVABLEKEYS DANGEROUS] (1 1 1) Generic "7.0.0" Slot(run_in_slot),
        "Sort a list, set or sorted set, and get the result";
};
