#!/usr/bin/env python3
"""Turns `apt-cache dumpavail` (standard input) into load and query files for a key:value store.

usage: dumpavail.py FOLDER MAX

Writes the first MAX records, sorted by name, into FOLDER:
  load.resp    SET name record, for every package, in RESP: for `redis-cli --pipe`
  ask.txt      MGET of all names, in order: for `redis-cli --raw` from standard input
  canon.txt    the expected output of ask.txt, byte for byte: each record, which contains its
               name, and a line end
  records.txt  for other readers: "name bytes\\n", then the record and "\\n"
Prints the number of records. A name that occurs twice counts once, with its last record.
"""

import os
import sys

# Names per MGET: `redis-cli` waits for each reply before it sends the next command.
NAMES = 100


def records(dump):
    """Maps each package name to its stanza. Stanzas are separated by empty lines."""
    found = {}
    for stanza in dump.split(b"\n\n"):
        stanza = stanza.strip(b"\n")
        for line in stanza.split(b"\n"):
            if line.startswith(b"Package:"):
                found[line[len(b"Package:") :].strip()] = stanza
                break
    return found


def set_command(name, record):
    return b"*3\r\n$3\r\nSET\r\n$%d\r\n%s\r\n$%d\r\n%s\r\n" % (len(name), name, len(record), record)


def main():
    folder, most = sys.argv[1], int(sys.argv[2])
    found = sorted(records(sys.stdin.buffer.read()).items())[:most]
    with open(os.path.join(folder, "load.resp"), "wb") as load:
        load.writelines(set_command(name, record) for name, record in found)
    with open(os.path.join(folder, "ask.txt"), "wb") as ask:
        names = [name for name, _ in found]
        for at in range(0, len(names), NAMES):
            ask.write(b"MGET %s\n" % b" ".join(names[at : at + NAMES]))
    with open(os.path.join(folder, "canon.txt"), "wb") as canon:
        canon.writelines(b"%s\n" % record for _, record in found)
    with open(os.path.join(folder, "records.txt"), "wb") as plain:
        for name, record in found:
            plain.write(b"%s %d\n%s\n" % (name, len(record), record))
    print(len(found))


if __name__ == "__main__":
    main()
