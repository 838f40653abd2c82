"""tools/bench mutations [WORD…]: breaks one rule at a time, by one changed line of the real source, and lets a simulation find
it within 2000 seeds. A rule that it does not miss is a rule that nothing checks.

The rules of the Raft core are broken in the core's own simulation (CoreTests/Raft/Simulation), which builds in seconds; those of
the replica around it in the simulation of groups. Words choose the mutations whose names contain one of them. The sources are
copied; nothing in the tree changes.
"""

import pathlib
import re
import shutil
import subprocess
import sys
import tempfile
import time

ROOT = pathlib.Path(__file__).resolve().parents[2]
CORE = "Sources/StreamDiffCore"
REPLICA = "Sources/StreamDiffReplica"
SEEDS = 2000
SECONDS = 1200

# What breaks; the file; the text of the source, which must be there once; what takes its place.
CORE_MUTATIONS = [
    (
        "an older term's entry is committed by counting copies",
        "Replication", "if index >= leadership.first {", "if index >= .zero {",
    ),
    ("a vote is not saved", "Election", "(vote, hardStateIsNew) = (candidate, true)", "vote = candidate"),
    ("two votes in a term", "Election", "(vote == .none || vote == candidate)", "true"),
    (
        "a vote for a shorter log",
        "Election", "&& request.lastEntry.isAtLeastAsUpToDate(as: tail.last)\n    if", "\n    if",
    ),
    (
        "messages name a term that is not on disk",
        "RaftCore", "if !isTermDurable {", "if ready.number == .max {",
    ),
    ("an entry is applied before it is committed", "RaftCore", "let durable = min(commit, tail.durable)", "let durable = tail.durable"),
    ("an entry is applied before it is on disk here", "RaftCore", "let durable = min(commit, tail.durable)", "let durable = commit"),
    ("the commit index on disk is ahead of the log", "RaftCore", "commit: min(commit, tail.durable))", "commit: commit)"),
    ("a leader counts its own copy before its sync", "Replication", "own: tail.durable", "own: tail.last.index"),
    ("a read without confirmation", "Replication", "if isSoleVoter {", "if term != .zero {"),
    ("a read before an entry of the leader's own term", "Replication", "index: max(commit, first)", "index: commit"),
    ("a read joins a confirmation that is under way", "Replication", "begin(round: leadership.round)", "begin(round: leadership.round - 1)"),
    (
        "a follower commits to its log's end",
        "Replication", "min(append.commit, append.last)", "min(append.commit, tail.last.index)",
    ),
    (
        "a heartbeat names the bare commit index",
        "Replication", "commit: min(commit, peer.match), round", "commit: commit, round",
    ),
    (
        "a late append cuts the log",
        "Replication", "entry.index > commit && tail.term(at: entry.index, in: log) != entry.term", "entry.index > commit",
    ),
    (
        "an append is taken without its previous entry",
        "Replication",
        "append.previous.index <= commit || tail.term(at: append.previous.index, in: log) == append.previous.term",
        "append.previous.index <= tail.last.index",
    ),
    ("what was cut counts as durable", "RaftLog", "durable = min(durable, kept)", "durable = max(durable, .zero)"),
    (
        "an acknowledgement outlives the entries that it promises",
        "Election", "ready.messagesAfterPersist.removeAll { $0.message.isAppendAnswer }", "",
    ),
    (
        "members: a joint change needs the new majority alone",
        "Members", "return current.map { min($0, next) } ?? next", "return next",
    ),
    ("members: a learner counts", "Members", "Self.ordered(voters)\n    self.next", "Self.ordered(voters + learners)\n    self.next"),
    (
        "members: a list stays in force although its entry is cut",
        "MemberHistory", "while entries.count > 1, last >= index { entries.removeLast() }", "",
    ),
    (
        "members: a change before an entry of the leader's own term is committed",
        "RaftCore", 'guard commit >= leadership.first else { return "this replica has just begun to lead" }', "_ = leadership",
    ),
    (
        "members: a change before the former one is committed",
        "RaftCore", 'return lists.last <= commit ? nil : "another change of the members is under way"', "return nil",
    ),
    (
        "members: who is being removed never leads, although nobody else can",
        "Election", "electionDeadline = canLead ?", "electionDeadline = members.isVoter(id) ?",
    ),
]  # fmt: skip


GROUP_MUTATIONS = [
    (
        "a directory that was wiped votes again",
        f"{CORE}/Group/Membership.swift", "if let member = self[directory] {", "if let member = self[replica.node] {",
    ),
    (
        "an older copy of a directory votes",
        f"{CORE}/Group/PeerRoster.swift", "hello.held < known.promise {", "hello.held < .none {",
    ),
    (
        "a replica goes on in a group that lacks what was committed",
        f"{CORE}/Raft/Replication.swift",
        "if let entry = committedEntry(contradictedBy: append, log) {",
        "if let entry = committedEntry(contradictedBy: append, log), entry.index == .zero {",
    ),
    (
        "a write is acknowledged before a majority has synced it",
        f"{REPLICA}/NodeLog.swift", "try disk.append(ready.entries) }\n    try disk.sync()", "try disk.append(ready.entries) }",
    ),
    (
        "a lost proposal is answered as applied",
        f"{REPLICA}/StateFeed.swift",
        "proposal.completion(.failure(reason))",
        "proposal.completion(.success(Applied(index: firstPending.index, outcome: .none, view: nil)))",
    ),
    (
        "proposals outlive the leadership in which they were made",
        f"{REPLICA}/StateFeed.swift", "for proposal in pending { proposal.completion(.failure(reason)) }\n    pending = []", "",
    ),
    (
        "the log is dropped before the state is flushed",
        f"{REPLICA}/FlushWorker.swift", "let covered = try store.flush()", "let covered = store.appliedIndex",
    ),
    (
        "a confirmed read does not wait for the state",
        f"{REPLICA}/WaitingReads.swift", "if applied >= index {", "if applied >= .zero {",
    ),
    (
        "a follower's read does not wait for the state",
        f"{REPLICA}/FollowerReads.swift", "entry.index <= applied {", "entry.index > .zero {",
    ),
    (
        "copies: what the log has behind a copy goes, although it is the same log",
        "Sources/StreamDiffStorage/Log/WriteAheadLog.swift",
        "state.number != head.state.number && term(at: base.index) != base.term", "state.number != head.state.number",
    ),
    (
        "copies: the log keeps another end than the copy has",
        "Sources/StreamDiffStorage/Log/WriteAheadLog.swift",
        "state.number != head.state.number && term(at: base.index) != base.term",
        "state.number != head.state.number && term(at: base.index) == nil",
    ),
    (
        "copies: the switch comes before the flush",
        "Sources/StreamDiffStorage/State/StateCopy.swift", "try close()\n    return true", "return true",
    ),
    (
        "copies: sessions are left out",
        "Sources/StreamDiffStorage/State/StateCopy.swift",
        "while iterator.isValid, iterator.key.first == StoreKey.systemArea, bytes < maximumBytes {",
        "while iterator.isValid, iterator.key.first == StoreKey.systemArea, bytes < maximumBytes {\n"
        "if iterator.key[1] == StoreKey.sessions[1] { iterator.next(); continue }",
    ),
    (
        "copies: a damaged replica serves after a restart",
        f"{REPLICA}/SteppedReplica.swift", "if log.state.needsCopy {", "if log.state.needsCopy, !hasPeers {",
    ),
    (
        "copies: one on which nobody has agreed is a witness",
        f"{CORE}/Group/GroupRoot.swift", "return !report.isUnjudged && report.root.digest == digest", "return report.root.digest == digest",
    ),
    (
        "copies: who has not told its root agrees",
        f"{CORE}/Group/GroupRoot.swift", "return unable.contains(voter) ? false : nil", "return !unable.contains(voter)",
    ),
    (
        "repair: the leader offers its state before the verdict",
        f"{CORE}/Group/RepairTarget.swift", "case .open, .agreed: return .wait",
        "case .open, .agreed: return ownRoot(mark) == nil ? .wait : .offerAgreed(mark)",
    ),
]  # fmt: skip


class Simulation:
    """Copies what a simulation needs into a folder of its own, where one line at a time is changed."""

    mutations = []
    copied = []
    package = ""
    build_options = []

    def __init__(self, folder):
        self.folder = folder
        for name in self.copied:
            source, target = ROOT / name, folder / name
            target.parent.mkdir(parents=True, exist_ok=True)
            if source.is_dir():
                shutil.copytree(source, target)
            else:
                shutil.copy(source, target)
        (folder / "Package.swift").write_text(self.package)

    def build(self, file, line, broken):
        """Builds with the changed line, and puts the old one back."""
        path = self.folder / file
        text = path.read_text()
        if text.count(line) != 1:
            sys.exit(f"{file} has this {text.count(line)} times: {line}")
        path.write_text(text.replace(line, broken))
        command = ["swift", "build", "-c", "release", "-j", "2", "--package-path", str(self.folder), *self.build_options]
        done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        path.write_text(text)
        if done.returncode != 0:
            sys.exit(done.stdout)

    def find(self):
        """- Returns: what the simulation says about the first run that goes wrong; None if all go well."""
        command = ["timeout", str(SECONDS), *self.command()]
        environment = {"STREAMDIFF_SEEDS": str(SEEDS)}
        process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, env=environment)
        with process:
            for line in process.stdout:
                if found := self.found(line) or re.search(r"Fatal error: .*", line):
                    process.terminate()
                    return found[0]
        # 124: no time was left.
        return None if process.returncode in (0, 1, 124) else f"ended with status {process.returncode}"


class CoreSimulation(Simulation):
    mutations = [(name, f"{CORE}/Raft/{file}.swift", line, broken) for name, file, line, broken in CORE_MUTATIONS]
    # Of the rest of StreamDiffCore, the Raft core needs a few files and two payloads.
    package = """// swift-tools-version: 6.2
import PackageDescription
let package = Package(name: "mutant", targets: [
  .target(name: "StreamDiffCore"),
  .testTarget(name: "CoreTests", dependencies: ["StreamDiffCore"]),
])
"""
    copied = [f"{CORE}/Raft", f"{CORE}/Integrity/Digest.swift"]
    copied += [f"{CORE}/Units/{name}.swift" for name in ("Bytes", "Identifiers", "Limits", "SplitMix64")]
    copied += [
        f"{CORE}/Group/{name}.swift" for name in ("GroupMembers", "GroupMembersCoding", "GroupOutlook", "MemberChange", "PeerHello")
    ]
    copied += ["Tests/CoreTests/Raft/Simulation", "Tests/CoreTests/SeededBytes.swift", "Tests/CoreTests/TestSize.swift"]
    build_options = ["--build-tests"]
    command_source = """
public enum Command {
  case noop, members(GroupMembers)
  public static let newestKind: UInt8 = 0
  public func encode() -> [UInt8] { if case .members(let list) = self { [1] + list.encode() } else { [0] } }
  public static func members(in payload: [UInt8]) -> GroupMembers? {
    payload.first == 1 ? GroupMembers(decoding: Array(payload.dropFirst())) : nil
  }
}
"""

    def __init__(self, folder):
        super().__init__(folder)
        (folder / CORE / "Command.swift").write_text(self.command_source)

    def command(self):
        program = self.folder / ".build/release/mutantPackageTests.xctest"
        return [str(program), "--testing-library", "swift-testing", "--filter", "RaftSimulationTests/faults"]

    def found(self, line):
        return re.search(r"[^↳]*(?=; replay: STREAMDIFF_SEED=\d+)", line)


class GroupSimulation(Simulation):
    mutations = GROUP_MUTATIONS
    # The part of the package that `simulate` needs, with what the tree has fetched already.
    package = """// swift-tools-version: 6.2
import PackageDescription
func system(_ name: String, _ library: String) -> Target { .systemLibrary(name: name, pkgConfig: library) }
func product(_ name: String, _ package: String) -> Target.Dependency { .product(name: name, package: package) }
let settings: [SwiftSetting] = ["ExistentialAny", "InternalImportsByDefault", "MemberImportVisibility"]
  .map { .enableUpcomingFeature($0) }
let package = Package(
  name: "mutant",
  dependencies: ["swift-argument-parser", "swift-log", "swift-collections"]
    .map { .package(path: "CHECKOUTS/" + $0) },
  targets: [
    system("CZstd", "libzstd"), system("CRocksDB", "rocksdb"), system("CISAL", "libisal"), system("CCrypto", "libcrypto"),
    system("CJemalloc", "jemalloc"), system("CSnappy", "snappy"),
    .target(name: "CLinux"), .target(name: "CRocksDBShims"),
    .target(
      name: "StreamDiffCore", dependencies: ["CISAL", "CCrypto", "CZstd", "CSnappy", product("DequeModule", "swift-collections")],
      swiftSettings: settings),
    .target(name: "StreamDiffStorage", dependencies: ["StreamDiffCore", "CRocksDB", "CRocksDBShims", "CLinux"], swiftSettings: settings),
    .target(
      name: "StreamDiffReplica",
      dependencies: ["StreamDiffStorage", product("Logging", "swift-log"), product("DequeModule", "swift-collections")],
      swiftSettings: settings),
    .target(
      name: "Simulator", dependencies: ["StreamDiffReplica", product("HeapModule", "swift-collections")],
      path: "Tests/Simulator", swiftSettings: settings),
    .executableTarget(
      name: "simulate", dependencies: ["Simulator", "CJemalloc", product("ArgumentParser", "swift-argument-parser")],
      path: "Tests/SimulationDriver", exclude: ["Fleet"], swiftSettings: settings),
  ])
""".replace("CHECKOUTS", str(ROOT / ".build/checkouts"))
    copied = [f"Sources/{name}" for name in ("CZstd", "CSnappy", "CRocksDB", "CRocksDBShims", "CISAL", "CCrypto", "CJemalloc", "CLinux")]
    copied += [CORE, "Sources/StreamDiffStorage", REPLICA, "Tests/Simulator", "Tests/SimulationDriver"]
    build_options = ["--product", "simulate"]

    def command(self):
        return [str(self.folder / ".build/release/simulate"), "groups", "--seeds", str(SEEDS)]

    def found(self, line):
        return re.search(r"^seed \d+, .*", line)


def main(words):
    (count, missed) = (0, 0)
    for simulation in (CoreSimulation, GroupSimulation):
        chosen = [each for each in simulation.mutations if not words or any(word in each[0] for word in words)]
        if not chosen:
            continue
        with tempfile.TemporaryDirectory(prefix="streamdiff-mutations-") as scratch:
            copy = simulation(pathlib.Path(scratch))
            for name, *change in chosen:
                copy.build(*change)
                start = time.monotonic()
                said = copy.find()
                (count, missed) = (count + 1, missed + (said is None))
                print(f"{'found ' if said else 'MISSED'} {time.monotonic() - start:4.0f} s  {name}\n       {said or ''}", flush=True)
    print(f"{count - missed} of {count} found")
    return missed > 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
