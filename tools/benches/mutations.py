"""tools/bench mutations [--debug] [WORD…]: breaks one rule at a time, by one changed line of the real source, and lets a test or
a simulation of 2000 seeds find it. A rule that it does not miss is a rule that nothing checks.

The rules of the Raft core are broken in the core's own simulation (CoreTests/Raft/Simulation), which builds in seconds; those of
the replica around it in the simulation of groups; those of cutovers, mirrors, deltas, packs, deployments, routes, releases and batches in a debug build of their unit tests.
Words choose the mutations whose names contain one of them. The sources are copied to .build/mutations, where later runs build
incrementally; nothing in the tree changes.
"""

import argparse
import fcntl
import json
import pathlib
import re
import subprocess
import sys
import tempfile
import time

ROOT = pathlib.Path(__file__).resolve().parents[2]
CORE = "Sources/StreamDiffCore"
REPLICA = "Sources/StreamDiffReplica"
SUPPORT = "Tests/CoreSupport"
# The modules whose state machines build without the rest of the module.
WITH_MACHINES = ("Files", "Deploy", "Publish")
MACHINES = [f"Sources/StreamDiff{name}/Machines" for name in WITH_MACHINES]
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
        "Election", "&& request.lastEntry.isAtLeastAsUpToDate(as: tail.last)\n    if isGranted {", "\n    if isGranted {",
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
        "RaftCore", 'guard commit >= leadership.first else { return "this member has just begun to lead" }', "_ = leadership",
    ),
    (
        "members: a change before the former one is committed",
        "RaftCore", 'return lists.last <= commit ? nil : "another change of the members is under way"', "return nil",
    ),
    (
        "members: who is being removed never leads, although nobody else can",
        "Election", "electionDeadline = canLead ?", "electionDeadline = members.isVoter(id) ?",
    ),
    ("crash: all members stand for election at once", "Succession", "{ step * rank }", "{ .zero }"),
    ("crash: a reset counts as a refusal", "Succession", "guard result.indicatesCrash, ", "guard "),
    ("crash: a follower's refusal counts as the leader's", "Succession", "peer == leader, ", ""),
    ("crash: a member still defends its leader", "Succession", "    leaderContact = nil\n", ""),
]  # fmt: skip


GROUP_MUTATIONS = [
    (
        "a directory that was wiped votes again",
        f"{CORE}/Group/Members/Membership.swift", "if let member = self[directory] {", "if let member = self[replica.node] {",
    ),
    (
        "an older copy of a directory votes",
        f"{CORE}/Group/Members/PeerRoster.swift", "hello.held < known.promise {", "hello.held < .none {",
    ),
    (
        "a replica goes on in a group that lacks what was committed",
        f"{CORE}/Raft/Replication.swift",
        "if let entry = committedEntry(contradictedBy: append, log) {",
        "if let entry = committedEntry(contradictedBy: append, log), entry.index == .zero {",
    ),
    (
        "a write is acknowledged before a majority has synced it",
        f"{REPLICA}/Node/NodeLog.swift", "try disk.append(ready.entries) }\n    try disk.sync()", "try disk.append(ready.entries) }",
    ),
    (
        "a lost proposal is answered as applied",
        f"{REPLICA}/Node/StateFeed.swift",
        "proposal.completion(.failure(reason))",
        "proposal.completion(.success(Applied(index: firstPending.index, outcome: .none, view: nil)))",
    ),
    (
        "proposals outlive the leadership in which they were made",
        f"{REPLICA}/Node/StateFeed.swift", "for proposal in pending { proposal.completion(.failure(reason)) }\n    pending = []", "",
    ),
    (
        "the log is dropped before the state is flushed",
        f"{REPLICA}/Maintenance/FlushWorker.swift", "let covered = try store.flush()", "let covered = store.appliedIndex",
    ),
    (
        "a confirmed read does not wait for the state",
        f"{REPLICA}/Node/WaitingReads.swift", "if applied >= index {", "if applied >= .zero {",
    ),
    (
        "a follower's read does not wait for the state",
        f"{REPLICA}/Node/FollowerReads.swift", "entry.index <= applied {", "entry.index > .zero {",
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
        f"{REPLICA}/Startup/SteppedReplica.swift", "if let cause = recovery.withdrawal {",
        "if let cause = recovery.withdrawal, !hasPeers {",
    ),
    (
        "copies: one on which nobody has agreed is a witness",
        f"{CORE}/State/Commands/GroupRoot.swift", "return !report.isUnjudged && report.root.digest == digest", "return report.root.digest == digest",
    ),
    (
        "copies: who has not told its root agrees",
        f"{CORE}/State/Commands/GroupRoot.swift", "return unable.contains(voter) ? false : nil", "return !unable.contains(voter)",
    ),
    (
        "repair: the leader offers its state before the verdict",
        f"{CORE}/Group/Members/RepairTarget.swift", "case .open, .agreed: return .wait",
        "case .open, .agreed: return ownRoot(mark) == nil ? .wait : .offerAgreed(mark)",
    ),
    # A last item names another workload than `groups`.
    (
        "expiry: a key goes although its deadline has changed",
        f"{CORE}/State/Expiry/StateMachine+Deadlines.swift", "operation.deadline != old", "old == nil", "expiry",
    ),
    (
        "expiry: the leader deletes by its own clock",
        f"{CORE}/State/Expiry/MemberClocks.swift", "= min(own, reached)", "= own", "expiry",
    ),
    (
        "expiry: an outvoted leader sets deadlines",
        f"{CORE}/State/Expiry/MemberClocks.swift", "reached), passed: nil, origin: nil", "reached), passed: nil, origin: own", "expiry",
    ),
    (
        "expiry: a disputed leader sets deadlines by its own clock",
        f"{CORE}/State/Expiry/MemberClocks.swift", "passed: passed, origin: origin", "passed: passed, origin: origin.map { _ in own }", "expiry",
    ),
]  # fmt: skip


CUTOVER = f"{CORE}/State/Migration/Cutover.swift"
DECODER = f"{CORE}/Codecs/Delta/DeltaDecoder.swift"
PROOF = f"{CORE}/State/Migration/StoreProof.swift"
SIMULATION = "MigrationSafetyTests/safety"

# The last item is the filter of the tests that must fail.
UNIT_MUTATIONS = [
    (
        "cutover: forwarded writes are not drained",
        CUTOVER, "phase = .draining(freeze: index)", "phase = .aligning(freeze: index)", SIMULATION,
    ),
    (
        "cutover: the rest is not copied",
        CUTOVER, "proceed(to: .aligning(freeze: freeze),", "proceed(to: .checkingStore(freeze: freeze),", SIMULATION,
    ),
    ("cutover: the roots are not compared", CUTOVER, "guard state.areSidesEqual else", "guard true else", SIMULATION),
    (
        "cutover: an abort leaves writes frozen",
        CUTOVER, "obstacle.map { .thawing(freeze: freeze, Abort($0)) }", "obstacle.map { .ended(.failure(Abort($0))) }", SIMULATION,
    ),
    (
        "cutover: a switch takes effect after its thaw",
        f"{CORE}/State/Migration/MigrationRecord.swift",
        "guard freeze == frozen else", "guard freeze == frozen || action == .switchOwner(freeze: frozen) else", SIMULATION,
    ),
    ("cutover: finish overlooks a switch", CUTOVER, "guard owner != checked.owner else", "guard false else", SIMULATION),
    ("proof: an older mark is accepted", PROOF, "$0.map { $0 >= mark } ?? false", "$0.map { $0 >= mark || true } ?? false", "StoreFaultTests"),
    ("proof: a failover within an epoch is ignored", PROOF, "? .continuous : .interrupted", "? .continuous : .continuous", "StoreFaultTests"),
    ("proof: evictions are ignored", PROOF, "? .broken(.evicted) :", "? unbroken :", "StoreFaultTests"),
    ("cutover: a write in doubt is ignored", CUTOVER, "unless: doubt ?? overrun", "unless: overrun", "CutoverTests"),
    ("cutover: a direct write is ignored", CUTOVER, "state.directWrites == knownDirectWrites", "true", "CutoverTests"),
    (
        "mirror: the position stays behind its batch",
        f"{CORE}/State/Mirror/StateMachine+Mirror.swift", "record.position = position", "", "MirrorPositionTests",
    ),
    (
        "mirror: a refused batch moves the position",
        f"{CORE}/State/Machine/StateMachine+Sessions.swift",
        "guard case .admitted(var record, let skipped) = admission else {",
        "guard case .admitted(var record, let skipped) = admission else {\ntransaction.advanceMirror(by: batch)",
        "MirrorPositionTests",
    ),
    (
        "mirror: a source behind the position is followed",
        f"{CORE}/State/Mirror/MirrorOrigin.swift", "guard index < record.position.index", "guard index < .zero", "MirrorPositionTests",
    ),
    (
        "mirror: the position passes a change after the round's end",
        f"{CORE}/State/Mirror/MirrorBacklog.swift", "keys.filter { $0.value > end }", "[:]", "MirrorPositionTests",
    ),
    (
        "versions: a forgotten layer is dropped although an older version needs it",
        f"{CORE}/State/Versions/VersionSteps.swift", "} else if own == nil {", "} else if own == nil, later.isEmpty {", "VersionModelTests",
    ),
    (
        "versions: the second change of a key replaces its undo record",
        f"{CORE}/State/Versions/VersionedKeyspace.swift",
        "guard try transaction.digest(of: recordKey.span, in: history) == nil else", "guard !recordKey.isEmpty else", "VersionModelTests",
    ),
    (
        "versions: a root from before the last write is published",
        f"{CORE}/State/Versions/StateMachine+Drafts.swift", "guard isCurrent else", "guard isCurrent || session != nil else", "VersionRuleTests",
    ),
    ("delta: rebuilt values are not verified", DECODER, "try decoder.verify()", "", "DeltaDecoderTests"),
    (
        "delta: only values outside pieces are verified",
        DECODER, "guard rebuilt.finish() == digest else",
        "guard rebuilt.finish() == digest || entries.contains(where: { $0.action == .putContent }) else", "DeltaDecoderTests",
    ),
    ("delta: an ambiguous short key is accepted", DECODER, "guard found.count == 1,", "guard found.count >= 1,", "DeltaDecoderTests"),
]  # fmt: skip


class Simulation:
    """Copies what a simulation needs into a folder of its own, where one line at a time is changed."""

    mutations = []
    copied = []
    # Path -> text, for files that the tree does not have.
    generated = {}
    build_options = []

    def __init__(self, folder, configuration):
        self.folder = folder
        self.configuration = configuration
        self.programs = folder / ".build" / configuration

    @classmethod
    def files(cls) -> dict[str, bytes]:
        """The contents of the unchanged package, by path."""
        files = {name: text.encode() for name, text in cls.generated.items()}
        for name in cls.copied:
            source = ROOT / name
            for path in [each for each in source.rglob("*") if each.is_file()] if source.is_dir() else [source]:
                files[str(path.relative_to(ROOT))] = path.read_bytes()
        return files

    def build(self, changed: dict[str, bytes]) -> None:
        """Builds the package with the changed files. It writes only files that differ, so that the build is incremental."""
        files = self.files() | changed
        for path in [*self.folder.glob("Sources/**/*"), *self.folder.glob("Tests/**/*")]:
            if path.is_file() and str(path.relative_to(self.folder)) not in files:
                path.unlink()
        for name, content in files.items():
            path = self.folder / name
            if not path.exists() or path.read_bytes() != content:
                path.parent.mkdir(parents=True, exist_ok=True)
                path.write_bytes(content)
        command = [
            "swift",
            "build",
            "-c",
            self.configuration,
            "-j",
            "2",
            "--package-path",
            str(self.folder),
            *self.build_options,
        ]
        command += ["-debug-info-format", "none"]
        done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        if done.returncode != 0:
            sys.exit(done.stdout)

    def prepare(self, chosen: list[tuple[str, ...]]) -> None:
        """Runs once before the chosen mutations."""

    def find(self, *tests):
        """- Returns: what the simulation says about the first run that goes wrong; None if all go well."""
        command = ["timeout", str(SECONDS), *self.command(*tests)]
        environment = {"STREAMDIFF_SEEDS": str(SEEDS), "STREAMDIFF_SWEEPS": "full"}
        process = subprocess.Popen(
            command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, env=environment
        )
        with process:
            for line in process.stdout:
                if found := self.found(line) or re.search(r"Fatal error: .*", line):
                    process.terminate()
                    return found[0]
        # 124: no time was left.
        return None if process.returncode in (0, 1, 124) else f"ended with status {process.returncode}"


class CoreSimulation(Simulation):
    mutations = [(name, f"{CORE}/Raft/{file}.swift", line, broken) for name, file, line, broken in CORE_MUTATIONS]
    # Of the base layer, Raft needs a few files without C libraries, and one type that it only passes on.
    package = """// swift-tools-version: 6.2
import PackageDescription
let package = Package(name: "mutant", targets: [
  .target(name: "StreamDiffCore"),
  .testTarget(name: "CoreSupport", dependencies: ["StreamDiffCore"], swiftSettings: [.unsafeFlags(["-enable-testing"])]),
  .testTarget(name: "CoreTests", dependencies: ["CoreSupport", "StreamDiffCore"]),
])
"""
    copied = [f"{CORE}/Raft", f"{CORE}/Base/Integrity/Digest.swift"]
    units = ("ASCII", "BinaryFields", "Bytes", "Identifiers", "Limits", "SplitMix64", "Time")
    copied += [f"{CORE}/Base/Units/{name}.swift" for name in units]
    copied += ["Tests/CoreTests/Raft/Simulation", f"{SUPPORT}/SeededBytes.swift", f"{SUPPORT}/TestSize.swift"]
    build_options = ["--build-tests"]
    generated = {
        "Package.swift": package,
        f"{CORE}/EntryTrace.swift": "package struct EntryTrace: Hashable, Sendable {}\n",
    }

    def command(self):
        program = self.programs / "mutantPackageTests.xctest"
        return [
            str(program),
            "--testing-library",
            "swift-testing",
            "--filter",
            "RaftSimulationTests/faults|CrashSimulationTests",
        ]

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
    system("CXXHash", "libxxhash"),
    .systemLibrary(name: "CInet"),
    .target(name: "CLinux"), .target(name: "CIPSecMB"), .target(name: "CRocksDBShims"),
    .target(
      name: "StreamDiffCore",
      dependencies: ["CISAL", "CCrypto", "CIPSecMB", "CZstd", "CSnappy", "CXXHash", "CInet", product("DequeModule", "swift-collections")],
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
    generated = {"Package.swift": package}
    copied = [
        f"Sources/{name}"
        for name in (
            "CZstd",
            "CSnappy",
            "CXXHash",
            "CInet",
            "CRocksDB",
            "CRocksDBShims",
            "CISAL",
            "CCrypto",
            "CJemalloc",
            "CLinux",
        )
    ]
    copied += [
        CORE,
        "Sources/CIPSecMB",
        "Sources/StreamDiffStorage",
        REPLICA,
        "Tests/Simulator",
        "Tests/SimulationDriver",
    ]
    build_options = ["--product", "simulate"]

    def command(self, workload: str = "groups") -> list[str]:
        return [str(self.programs / "simulate"), workload, "--seeds", str(SEEDS)]

    def found(self, line):
        return re.search(r"^seed \d+, .*", line)


UNIT_PACKAGE = """// swift-tools-version: 6.2
import PackageDescription
func system(_ name: String, _ library: String) -> Target { .systemLibrary(name: name, pkgConfig: library) }
let package = Package(
  name: "mutant",
  dependencies: [.package(path: "CHECKOUTS/swift-collections")],
  targets: [
    system("CZstd", "libzstd"), system("CISAL", "libisal"), system("CCrypto", "libcrypto"), system("CSnappy", "snappy"),
    system("CXXHash", "libxxhash"),
    .systemLibrary(name: "CInet"),
    .target(name: "CIPSecMB"),
    .target(
      name: "StreamDiffCore",
      dependencies: ["CISAL", "CCrypto", "CIPSecMB", "CZstd", "CSnappy", "CXXHash", "CInet", .product(name: "DequeModule", package: "swift-collections")],
      swiftSettings: [.enableUpcomingFeature("InternalImportsByDefault")]),
    .testTarget(name: "CoreSupport", dependencies: ["StreamDiffCore"]),
    TARGETS
  ])
""".replace("CHECKOUTS", str(ROOT / ".build/checkouts"))


def unit_package(*tests: str, has_machines: bool = False) -> dict[str, str]:
    """The manifest of Core and these test targets. With `has_machines`, it adds the state machines of other modules."""
    modules = ["StreamDiffCore"]
    targets = []
    for name in WITH_MACHINES if has_machines else ():
        lower = "StreamDiffCore" if name == "Files" else "StreamDiffFiles"
        settings = '[.enableUpcomingFeature("InternalImportsByDefault")]'
        targets.append(f'.target(name: "StreamDiff{name}", dependencies: ["{lower}"], swiftSettings: {settings}),')
        modules.append(f"StreamDiff{name}")
    targets += [
        f'.testTarget(name: "{name}", dependencies: {json.dumps(["CoreSupport", *modules])}),' for name in tests
    ]
    return {"Package.swift": UNIT_PACKAGE.replace("TARGETS", "\n    ".join(targets))}


UNIT_SOURCES = [CORE, SUPPORT]
UNIT_SOURCES += [f"Sources/{name}" for name in ("CZstd", "CSnappy", "CXXHash", "CInet", "CISAL", "CCrypto", "CIPSecMB")]
MACHINE_SOURCES = [
    *UNIT_SOURCES,
    *MACHINES,
    *(f"Sources/StreamDiff{name}/Exports.swift" for name in ("Deploy", "Publish")),
]


class UnitTests(Simulation):
    mutations = UNIT_MUTATIONS
    generated = unit_package("CoreTests")
    copied = list(UNIT_SOURCES)
    copied += [
        f"Tests/CoreTests/State/Migration/{name}.swift"
        for name in ("CutoverTests", "MigratingState", "MigrationSimulation", "MigrationTests", "OpenGates")
    ]
    copied += [
        f"Tests/CoreTests/State/Migration/{name}.swift"
        for name in ("MigrationSimulation+Proof", "SimulatedStore", "StoreFaultTests")
    ]
    copied += [
        f"Tests/CoreTests/{name}.swift"
        for name in (
            "Codecs/Delta/DeltaDecoderTests",
            "State/Machine/SessionTests",
            "State/Machine/StateMachineTests",
            "State/Mirror/MirrorPositionTests",
            "State/Versions/VersionModelTests",
            "State/Versions/VersionRuleTests",
        )
    ]
    build_options = ["--build-tests"]

    def __init__(self, folder: pathlib.Path, configuration: str) -> None:
        super().__init__(folder, "debug")

    def prepare(self, chosen: list[tuple[str, ...]]) -> None:
        """A test that fails without a mutation would seem to find each of them."""
        self.build({})
        if failure := self.find("|".join(sorted({each[-1] for each in chosen}))):
            sys.exit(f"a test fails without a mutation: {failure}")

    def command(self, tests: str) -> list[str]:
        return [
            str(self.programs / "mutantPackageTests.xctest"),
            "--testing-library",
            "swift-testing",
            "--filter",
            tests,
        ]

    def found(self, line: str) -> re.Match[str] | None:
        return re.search(r"Test .* recorded an issue.*", line)


PACKS = "Sources/StreamDiffStorage/Packs"

# One or more for each invariant in the doc comment of PackedEngine.
PACK_MUTATIONS = [
    (
        "packs: a log takes the places of another",
        f"{PACKS}/LogPacks.swift", "places.owner === owner && ", "", "LogPackTests",
    ),
    ("packs: a record names bytes that are not synced", f"{PACKS}/PackFiles.swift", "if shared == nil { try sync.sync() }", "", "PackedHistoryTests/crashes"),
    ("packs: a record names a pack whose name is not synced", f"{PACKS}/PackFiles.swift", "try syncNames(in: directory)", "", "PackedHistoryTests/crashes"),
    (
        "packs: a restart writes over a pack",
        f"{PACKS}/PackFiles.swift", "found.lastNumber = max(found.lastNumber, pack)", "", "PackedHistoryTests/crashes",
    ),
    ("packs: one goes although the flushed state names it", f"{PACKS}/PackCollector.swift", "_ = try store.flush()", "", "PackHistoryTests/crashes"),
    ("packs: one goes although a view can read it", f"{PACKS}/PackLeases.swift", "$0.generation < retirement.generation", "$0.generation > .max", "PackHistoryTests/crashes"),
    (
        "packs: one goes although the log names it",
        f"{PACKS}/LogPacks.swift", " && !named.contains($0)", "", "PackedHistoryTests/crashes",
    ),
    (
        "packs: one goes although a transaction is about to name it",
        f"{PACKS}/AdoptedPacks.swift", ".subtracting(state.recent)", "", "LogPackTests",
    ),
    (
        "packs: one goes without a look at the digest records",
        f"{PACKS}/PackCollector.swift", "candidates.subtracting(census.live.keys)", "candidates", "PackHistoryTests/crashes",
    ),
    (
        "packs: a move brings back a deleted piece",
        f"{PACKS}/PackCollector.swift", " where try place(of: piece.key) == piece.place", "", "PackHistoryTests/crashes",
    ),
    (
        "packs: a view holds those that came after it",
        f"{PACKS}/PackedEngine.swift", "lease.bounded(by: files.lastNumber)", "lease", "PackCollectionTests/besideOldView",
    ),
    (
        "packs: a new one takes the number of a missing one",
        f"{PACKS}/PackedEngine.swift", "files.reserve(through: census.lastPack)", "", "LostPieceTests/missingPack",
    ),
    (
        "packs: history: a shared piece gets another digest than a copy",
        "Sources/StreamDiffStorage/State/StateStoreTransaction.swift",
        "entry.digest, valueBytes: entry.valueBytes).with(place)", "source.digest, valueBytes: entry.valueBytes).with(place)", "PackedVersionTests",
    ),
    (
        "packs: history: a commit names the place that a piece has left",
        f"{PACKS}/SharedPlaces.swift", "engine.leases.generation != generation", "engine.leases.generation < generation", "PackedVersionTests",
    ),
    (
        "packs: history: one goes although a commit has shared a place in it since the scan",
        f"{PACKS}/EmptyingPacks.swift", "guard !records.isEmpty else", "guard records.isEmpty else", "PackedVersionTests",
    ),
    (
        "packs: history: a survey counts a shared place twice",
        f"{PACKS}/PackCensus.swift", "guard !isShared else { return size.shared += Int(place.length) }", "", "PackedVersionTests",
    ),
    (
        "packs: history: a move copies a shared piece for each record",
        f"{PACKS}/PackCollector.swift", "try move(pieces.sorted { $0.place.precedes($1.place) })",
        "for piece in pieces { try move([piece]) }", "PackedVersionTests",
    ),
    (
        "packs: damage: a missing pack or a failed read counts as a loss",
        "Sources/StreamDiffStorage/State/StateStoreTransaction.swift", "guard cause.provesLoss else", "guard cause.code == .damaged else",
        "PackedVersionTests",
    ),
    (
        "packs: damage: the last copy withdraws",
        "Sources/StreamDiffReplica/Node/DamageResponse.swift", "rule.shouldWithdraw(isDamaged: reason != nil, raft, now: now), ", "",
        "DamagedSiteTests",
    ),
    (
        "packs: damage: a member waits for entries that the log cannot read",
        "Sources/StreamDiffReplica/Node/MemberFeed.swift", "raft.failedToRead(", "raft.dropped(", "DamagedSiteTests",
    ),
    (
        "packs: history: a state of the former format gets old pieces",
        f"{PACKS}/PackedEngine.swift", "return packsHistory && valueBytes", "return valueBytes", "PackedVersionTests",
    ),
]  # fmt: skip


class PackTests(UnitTests):
    mutations = PACK_MUTATIONS
    package = (
        GroupSimulation.package.split("    .executableTarget(")[0]
        + """\
    .testTarget(name: "StorageTests", dependencies: ["Simulator"]),
    .testTarget(name: "ReplicaTests", dependencies: ["Simulator"]),
  ])
"""
    )
    generated = {"Package.swift": package}
    copied = [*GroupSimulation.copied[:-1], "Tests/StorageTests"] + [
        f"Tests/ReplicaTests/{name}.swift"
        for name in ("PackedHistoryTests", "PackCollectionTests", "LostPieceTests", "DamagedSiteTests", "SteppedServer")
    ]


def rule_file(name: str) -> str:
    """The path of the only file with this name in Core or among the state machines; else a path that does not exist."""
    found = [path for folder in (CORE, *MACHINES) for path in (ROOT / folder).rglob(f"{name}.swift")]
    return str(found[0].relative_to(ROOT)) if len(found) == 1 else f"{name}.swift"


DEPLOYMENT_RULES = [
    ("a refusal ends an unattended follower", "FollowPolicy", "? rule : .wait", "? rule : rule"),
    ("the followed history is not saved", "DeploymentRecord", "if let trail { fields += [[1], trail.encode()] }", ""),
    ("a hold is forgotten", "SourceGuard", "reasonToHold(content, running) ?? ", ""),
    ("an unrelated group is followed", "HistoryTrail", "mayDescend && offersRunningRoot", "mayDescend || offersRunningRoot"),
    ("a restore of the running root holds", "HistoryTrail", "if offersRunningRoot { return .follow }", ""),
    ("a restored tag counts as new", "Lineage", "guard index >= start, ", "guard "),
    ("a copy's old tag counts as new", "HistoryTrail", "[(lastShared + 1)...]", "[lastShared...]"),
    ("the tree from before a restore goes", "SourceGuard", "preserved.append(running.name)", ""),
    ("a failed version stays live", "Activation", "noteFailedStart()\n    return execFailed(reason, mayGoBack: true", "noteFailedStart()\n    return execFailed(reason, mayGoBack: false"),
    ("an ended command causes a rollback", "DeploymentMachine", "mayGoBack: false", "mayGoBack: true"),
    ("a failed version is tried again", "DeploymentMachine", "guard rejection.content != content", "guard true"),
    ("the tag is not confirmed", "DeploymentMachine", "settings.source != .newest || delay.isEarly ? .confirm : switching", "switching"),
    ("a fix hides a withdrawal", "TagState", "from >= content.version else { return true }", "from >= content.version else { return false }"),
    ("a full disk ends the way back", "Activation", "case (.link, .failed): return .goBack(.keptTree)", ""),
    ("a full disk hides a kept tree", "BuildFallback", "return .reuseKeptTree", "return .freeSpace"),
    ("the kept tree gets no command", "LiveTree", " || current.name == attempts.displacedTree", ""),
    ("an edited tree is not repaired", "Activation", "edits\n      return .goBack(.fetch)", "edits\n      return .goBack(.editedTree)"),
    ("a removed tree is not pulled", "Activation", ".treeUnusable): return .goBack(.fetch)", ".treeUnusable): return stayOnFailedTree()"),
    ("there is no last resort", "Activation", "case (.fetch, _) where goodEdits != nil: return .goBack(.editedTree)", ""),
    ("starts are not counted", "AttemptRecord", "isAllowed ? earlier + 1 :", "isAllowed ? 1 :"),
    ("a clean stop counts as a start", "DeploymentMachine", "if let command = action.command { activation.live.cancel(command) }", ""),
    ("a bad hour rejects a version", "LiveTree", "guard owesSecondChance else { return false }", "guard owesSecondChance, current == nil else { return false }"),
    ("second chances never end", "LiveTree", "attempts.secondChance?.isUsed = true", ""),
    ("an undone version goes live", "DeploymentMachine", "delay.isEarly && target.isOvertaken", "false"),
    ("a newer version waits anew", "SwitchDelay", "      deadline?.content = nil", "      deadline = nil"),
    ("releases starve a spread machine", "SwitchDelay", " && resolveTime < time", ""),
    ("service: a failed target leaves it stopped", "Activation", "where isExecDue(now):", "where isExecDue(now) && retries.failure == nil:"),
    ("service: it waits for --spread", "Activation", ".delay where live.isExecUnfinished,", ".delay where !live.owesExec,"),
    ("service: an ended command rests like a failed one", "Activation", ", exec.failure != nil else", " else"),
    ("service: it waits for a slow version", "Activation", ".check: return Self.stepTimeLimit", ".check: return nil"),
    ("service: a hanging command holds a slow fix back", "Activation", "guard live.liveExec != nil, canGoBack(channel: channel),", "guard !live.needsExec,"),
    ("answers: silence is consent", "DeploymentMachine", ".unanswered): waitForAnswer()", ".unanswered): .switchTree"),
    ("answers: the connection is not replaced", "DeploymentMachine", "needsAnswer ? .confirmAgain", "needsAnswer ? waitForAnswer()"),
    ("answers: a stopped service waits for one", "DeploymentMachine", "live.current != nil && !live.needsExec", "live.current != nil"),
    ("files: a rollback waits for the repair of a log", "BuildFallback", "return .reuseEditedTree", "return nil"),
    ("files: added ones are deleted", "OldFile", "return !isShipped && !hasOtherName && !isSuperseded", "return false"),
    ("files: caches are set aside", "OldFile", "if isReproducible { return false }", ""),
    ("files: a journal loses its database", "OldFile", "if hasLeftoverJournal { return true }", ""),
    ("files: they keep a release out", "BuildFallback", "failure?.cause == .diskFull ? .freeSpace : nil", "nil"),
    ("files: a hold keeps a return out", "RoundTarget", " || live.runs.contains(content)", ""),
    ("a single pull follows a restored server", "SourceGuard", "return refusal(after: verdict)", "return nil"),
    ("a move forward withdraws", "TagState", "named.version >= content.version", "named.version == content.version"),
]  # fmt: skip


class DeploymentTests(UnitTests):
    mutations = [
        (f"deployments: {name}", rule_file(file), line, broken, "DeploymentTests/histories")
        for name, file, line, broken in DEPLOYMENT_RULES
    ]
    generated = unit_package("DeployTests", has_machines=True)
    copied = [*MACHINE_SOURCES, "Tests/DeployTests/Machines"]


# What breaks; the name of the file; the text of the source; what takes its place.
ROUTE_RULES = [
    ("a later round forgets the renames", "Clearance", "earlier?.towards(plan.target) ??", "earlier?.towards(nil) ??"),
    ("a rename is excused for other content", "Clearance", "guard !holds(for: other) else", "guard target == nil else"),
    ("earlier rounds do not count", "Clearance", "removals.formUnion(gone)", ""),
    ("a comparison writes before its verdict", "PullRoute", "if mayWrite || greeting.isAtDestination {", "if !call.isOnlyForPatches {"),
    ("a partial patch is its own plan", "PullRoute", "isWhole ? .layers : .comparison", ".layers"),
    ("patches pass with another root's verdict", "PullRoute", "decoded != nil, target?.matches(found) != true", "decoded != nil, target == nil"),
    ("trust outlasts its version", "PullRoute", "needsRenewal(for: found) == true", "needsRenewal(for: found) == true, !mayWrite"),
    ("a pull's attempts have no bound", "PullRoute", "return attempts <= Self.maximumAttempts", "return true"),
    ("a scratch tree stands in for the current one", "PullRoute", "if destination.isScratchTree, clearance == nil {", "if attempts < 0 {"),
    ("a partial patch leaves without a verdict", "PushRoute", "receiver?.draft == .resumed ? .send : .judge(.receiver)", ".send"),
    ("a verdict about other content lets a patch leave", "PushRoute", "root == receiver?.root || isResumed", "root != nil || isResumed"),
    ("a push's attempts have no bound", "PushRoute", " && attempts < Self.maximumAttempts", ""),
    ("a refused source is sent", "PushMachine", "guard passes else { return .fail(.guardRefused) }", ""),
    ("a renewed source keeps its verdict", "PushMachine", "guard plan.comparesFirst || onlyJudges", "guard plan.comparesFirst && renewals == 0 || onlyJudges"),
    ("a push does not scan again after it has waited", "PushMachine", "case .busy: return .wait", "case .busy: return .renew"),
    ("a dry run publishes", "PushMachine", "if settings.isDryRun { return .finish }", ""),
    ("renewals have no bound", "PushMachine", " where renewals < Self.maximumRenewals", " where renewals < .max"),
    ("an overtaken release keeps its plan", "PushMachine", "isOvertaken ? baseline?.overtaken : baseline", "baseline"),
    ("a new channel gets one verdict", "PushMachine", "if !passes, let next = untried.popFirst() { return .judge(next) }", ""),
    ("a release goes on with damage", "PushMachine", "damage.endsPush ? .fail(.damageRemains) : .send(delivery)", ".send(delivery)"),
    ("a stranger gets a chain", "PatchChoice", "$0.steps == 1 ?", "$0.steps >= 1 ?"),
]  # fmt: skip


class RouteTests(UnitTests):
    mutations = [
        (f"routes: {name}", rule_file(file), line, broken, f"{file}Tests") for name, file, line, broken in ROUTE_RULES
    ]
    generated = unit_package("CoreTests", "FilesTests", has_machines=True)
    copied = [*MACHINE_SOURCES, "Tests/CoreTests/Protocol/Transfer", "Tests/FilesTests/Machines"]


# What breaks; the name of the file; the text of the source; what takes its place.
RELEASE_RULES = [
    ("a running job undoes a rollback", "ChannelPosition", "hasFallen || moves(since: earlier).contains(where: \\.withdraws)", "hasFallen"),
    ("a move is unconditional", "MovePlan", "condition: position.condition,", "condition: .any,"),
    ("a publisher moves a channel down", "ReleaseMachine+Forward", "newer > candidate.number {", "newer == 0 {"),
    ("the guard is not repeated after another move", "ReleaseMachine+Forward", "current.root != judgedRoot", "judgedRoot == nil"),
    ("a withdrawn version is promoted", "ReleaseMachine+Forward", "if !allowsWithdrawn, let", "if allowsWithdrawn, let"),
    ("failed canaries promote", "ReleaseMachine", "gate?.verdict == .done", "gate != nil"),
    ("equal content makes a version", "ReleaseMachine", "substitutes: substitutes", "substitutes: []"),
    ("a lost answer counts as a move", "ReleaseMachine", "moves.contains { $0.to == move.version }", "move.version > 0"),
    ("the move precedes its mark", "MovePlan", "actions.append(.move(move))", "actions.insert(.move(move), at: 0)"),
    ("an untried version counts as good", "LastGoodVersion", "else { return good(before: current, census) ?? current", "else { return current"),
    ("a rollback leads to equal content", "LastGoodVersion", "while found.root == current.root {", "while found == current {"),
    ("a second rollback goes further", "ReleaseMachine+Rollback", "position.isRolledBack || ", ""),
]  # fmt: skip


class ReleaseTests(UnitTests):
    mutations = [
        (f"releases: {name}", rule_file(file), line, broken, "ReleaseTests/histories")
        for name, file, line, broken in RELEASE_RULES
    ]
    generated = unit_package("PublishTests", has_machines=True)
    copied = [*MACHINE_SOURCES, "Tests/PublishTests/Machines"]


# What breaks; the name of the file; the text of the source; what takes its place.
BATCH_RULES = [
    ("a batch has one machine more", "BatchPlanner", ".prefix(size)", ".prefix(size + 1)"),
    ("the leader advances on an incomplete list", "BatchPlanner", " || !status.hasAllSavedReports", ""),
    ("a new leader does not restart the bake", "BatchPlanner", ", now >= bakeEnd else", " else"),
    ("one more failure is tolerated", "BatchPlanner", "?? rollout.policy.maximumFailures", "?? rollout.policy.maximumFailures + 1"),
    ("a second release does not wait", "StateMachine+Batches", "channel.rollout, running.isRunning {", "channel.rollout, running.isDropped {"),
    ("the candidate is not retained", "StateMachine+Batches", "(in: history).filter(\\.isRunning)", "(in: history).filter(\\.isRollback)"),
    ("a move leaves the rollout running", "StateMachine+Tags", "try endRollout(of: tag, by: move, in: &transaction, &hasher)", ""),
    ("a rollback after a drop leaves the good version", "BatchChange", "change.target == nil, let rollout,", "change.target == nil, let rollout, !rollout.isDropped,"),
    ("machines return all at once", "TurnRules", "return isServing && !hasTurn", "return false"),
    ("a machine switches to a dropped candidate", "RoundTarget", ".contains(content) { isWithdrawn = true }", ".contains(content) {}"),
    ("a tree becomes good before the channel names it", "TurnRules", "!live.needsExec && live.isRunning(approved)", "!live.needsExec && approved != nil"),
]  # fmt: skip

PLANNER = "BatchPlanner"
OUTAGE = "ServiceOutage"
JOB = "ReleaseMachine+Batches"

# The same for the incidents that the simulated fleet goes through.
INCIDENT_RULES = [
    ("a machine that is down holds the way back", PLANNER, "if isDown(machine), machine.standing != .ready { return false }", ""),
    ("a machine that is down halts the way back", PLANNER, "== nil, !isDown(machine) else", "== nil else"),
    ("a machine that has died before halts the way back", PLANNER, "guard machine.knowsPhase || rollout.phase == .advancing else { return }", ""),
    ("a failed start is not down", OUTAGE, "if hasFailedStart, !hasStartedInPhase { return true }", ""),
    ("failed checks are never down", OUTAGE, " || checkFailureTime >= Self.lastingTime", ""),
    ("unhealthy before the command is not down", OUTAGE, "if isUnhealthy { commandedPhase = phase }", ""),
    ("the switch's own failure is excused", OUTAGE, "if hasStartedInPhase, firstStart?.wasServing == true { return false }", ""),
    ("the return never halts", PLANNER, "isAnyAtRisk ? .open(rollout.cursor.halted) : nil", "isAnyAtRisk ? nil : nil"),
    ("a failed check halts the return", PLANNER, "if rollout.isDropped, !machine.held.report.hasFailedStart { return }", ""),
    ("a baked machine returns at once", "TurnRules", "return rollout.admits(turns.place) && live.service.health?.hasFinishedBake(of: rollout.bake) == false", "return true"),
    ("a machine returns during a halt", "TurnRules", "if isInHalt { return false }", ""),
    ("a restart forgets the halt", "FailureRecord", "case .halt: hasSeenHalt = true", "case .halt: break"),
    ("a restart forgets a rejection", "FailureRecord", "rejections.append(rejection)", "_ = rejection"),
    ("a machine waits for ever for its server", "TurnRules", "if turns.hasOutwaitedServer { return true }", ""),
    ("a failed check does not restart the bake", "ServiceHealth", "    healthySince = nil\n", ""),
    ("a reboot leaves no time to start", "ServiceHealth", "guard lastCheck >= startDeadline", "guard lastCheck >= start"),
    ("a failing check is not reported", OUTAGE, "notice = (since, failure.output)", ""),
    ("a rollback waits for the health check", "ServiceMonitor", "awaitsHealth = true", ""),
    ("silence on the candidate is no failure", PLANNER, " where machine.isSilentOnCandidate {", " where !machine.knowsPhase && machine.isSilentOnCandidate {"),
    ("a clean stop is silence", "Presence", "mayRestart ? .restarting : .ended", "mayRestart ? .restarting : .silent"),
    ("a silent fleet is released to", JOB, "let fleet = fleet(of: channel), fleet.isAllSilent {", "let fleet = fleet(of: channel), fleet.isAllSilent, !hasReports {"),
    ("--expect is checked last", JOB, "fleet.followers.count < expectedMachines", "fleet.followers.count < 0"),
    ("the fleet holds up a rollback", JOB, "guard batches != nil, !goal.isRollback else", "guard batches != nil else"),
    ("a fix waits for a halted return", JOB, "if rollout.hasHaltedReturn, !isFix(version, of: rollout) {", "if rollout.hasHaltedReturn {"),
    ("a queued job ships after a rollback", JOB, "rollout.isDropped, rollout.isOperatorsWayBack,", "rollout.isDropped, rollout.isRollback,"),
    ("an automatic drop refuses a queued job", JOB, "rollout.isDropped, rollout.isOperatorsWayBack, ", "rollout.isDropped, "),
    ("a rollback leads to an unhealthy version", "FleetCensus", "unhealthy[startedRoot, default: 0] += 1", "unhealthy[startedRoot] = 0"),
]  # fmt: skip


class BatchTests(UnitTests):
    mutations = [
        (f"batches: {name}", rule_file(file), line, broken, "BatchTests/histories")
        for name, file, line, broken in BATCH_RULES
    ] + [
        (f"incidents: {name}", rule_file(file), line, broken, "IncidentTests|BatchJobTests|BatchTests")
        for name, file, line, broken in INCIDENT_RULES
    ]
    generated = unit_package("DeployTests", has_machines=True)
    copied = [*MACHINE_SOURCES, "Tests/DeployTests/Batches", "Tests/DeployTests/Machines/SimulatedTrees.swift"]


SIMULATIONS = (
    CoreSimulation,
    GroupSimulation,
    UnitTests,
    PackTests,
    DeploymentTests,
    RouteTests,
    ReleaseTests,
    BatchTests,
)


def stale_patterns(mutations: list[tuple[str, ...]]) -> list[str]:
    """A line for each mutation whose text is not in its file exactly once."""
    faults = []
    for name, file, line, *_ in mutations:
        count = (ROOT / file).read_text().count(line) if (ROOT / file).exists() else 0
        if count != 1:
            faults.append(
                f"{file} has the text of the mutation '{name}' {count} times; update tools/benches/mutations.py: {line}"
            )
    return faults


def check() -> list[str]:
    """Finds what would stop a run, without a build: a stale pattern, a missing file, or a gap in the Raft core's file list."""
    faults = [fault for each in SIMULATIONS for fault in stale_patterns(each.mutations)]
    missing = [name for each in SIMULATIONS for name in each.copied if not (ROOT / name).exists()]
    if missing:
        return faults + [f"tools/benches/mutations.py copies {name}, which does not exist" for name in missing]
    with tempfile.TemporaryDirectory() as scratch:
        # Sources and tests are checked as one module, which saves compiling the sources.
        for name, content in CoreSimulation.files().items():
            if name != "Package.swift":
                code = content.replace(b"@testable import CoreSupport", b"")
                pathlib.Path(scratch, name.replace("/", "-")).write_bytes(code)
        command = [
            "swiftc",
            "-typecheck",
            "-wmo",
            "-swift-version",
            "6",
            "-module-name",
            "StreamDiffCore",
            "-package-name",
            "mutant",
        ]
        done = subprocess.run([*command, *pathlib.Path(scratch).iterdir()], capture_output=True, text=True)
    if done.returncode != 0:
        faults.append("the files that tools/benches/mutations.py copies for the Raft core do not compile:")
        faults += [
            line.removeprefix(f"{scratch}/") for line in done.stderr.splitlines() if re.match(r"\S*:? ?error: ", line)
        ][:10]
    return faults


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("words", nargs="*", metavar="WORD")
    parser.add_argument(
        "--debug", action="store_true", help="build simulations without optimization: quicker to build, slower to run"
    )
    parser.add_argument(
        "--check", action="store_true", help="only check that the patterns and file lists fit the sources"
    )
    options = parser.parse_args()
    if options.check:
        return "\n".join(check()) or 0
    (count, missed) = (0, 0)
    for simulation in SIMULATIONS:
        chosen = [
            each for each in simulation.mutations if not options.words or any(word in each[0] for word in options.words)
        ]
        if not chosen:
            continue
        if faults := stale_patterns(chosen):
            return "\n".join(faults)
        folder = ROOT / ".build/mutations" / simulation.__name__
        folder.mkdir(parents=True, exist_ok=True)
        with open(folder / "lock", "w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            copy = simulation(folder, "debug" if options.debug else "release")
            copy.prepare(chosen)
            for name, file, line, broken, *tests in chosen:
                copy.build({file: (ROOT / file).read_text().replace(line, broken).encode()})
                start = time.monotonic()
                said = copy.find(*tests)
                (count, missed) = (count + 1, missed + (said is None))
                print(
                    f"{'found ' if said else 'MISSED'} {time.monotonic() - start:4.0f} s  {name}\n       {said or ''}",
                    flush=True,
                )
    if count == 0:
        return "no mutation has such a name; the names are:\n" + "\n".join(
            each[0] for kind in SIMULATIONS for each in kind.mutations
        )
    print(f"{count - missed} of {count} found")
    return missed > 0


if __name__ == "__main__":
    sys.exit(main())
