import StreamDiffCore
import Testing
@testable import CoreSupport

@Suite("Migration: safety rules")
struct MigrationSafetyTests {
  @Test("no schedule loses or repeats a write")
  func safety() {
    let seeds: UInt64 = testSize(300, sample: 30)
    var switches = 0
    var writes = 0
    var aborts: Set<String> = []
    var finishes = (inFreeze: 0, afterSwitch: 0)
    for seed in 0..<seeds {
      let run = MigrationSimulation(seed: seed)
      #expect(run.violation == nil, "seed \(seed)")
      switches += run.switches
      writes += run.acknowledgedWrites
      aborts.formUnion(run.aborts)
      finishes.inFreeze += run.finishesInFreeze
      finishes.afterSwitch += run.finishesAfterSwitch
    }
    #expect(switches > 5 * seeds && writes > 30 * seeds)
    #expect(finishes.inFreeze > 0 && finishes.afterSwitch > 0)
    for reason in [
      "before the freeze", "is unknown", "--freeze", "--align", "not ready", "roots differ",
      "before the switch",
    ] {
      #expect(aborts.contains { $0.contains(reason) }, "no cutover was aborted with: \(reason)")
    }
  }

  @Test("without any one rule, some schedule does", arguments: MigrationSimulation.Rule.allCases)
  func necessity(rule: MigrationSimulation.Rule) {
    #expect((0..<1000).contains { MigrationSimulation(seed: $0, omitting: rule).violation != nil })
  }
}

@Suite("Migration: the log")
struct MigrationLogTests {
  private static let session = SessionID(high: 3, low: 4)

  @Test("only a verified copy can be frozen, and only its own freeze allows a switch")
  func phases() {
    var state = MigratingState(origin: .store, isVerified: false)
    let script: [(MigrationAction, MigrationPhase)] = [
      (.freeze, .copy), (.advance(.shadow), .copy), (.advance(.tail), .tail), (.freeze, .tail),
      (.advance(.shadow), .shadow),
      (.freeze, .cutover), (.thaw(freeze: LogIndex(7)), .shadow),
      (.switchOwner(freeze: LogIndex(7)), .shadow),
      (.freeze, .cutover), (.switchOwner(freeze: LogIndex(7)), .cutover), (.claim, .shadow),
      (.freeze, .cutover), (.switchOwner(freeze: LogIndex(13)), .switched),
      (.suspend(.clone), .suspended), (.freeze, .suspended),
      (.resume(MigratingState.home, acceptsLoss: false), .copy),
    ]
    for (action, phase) in script {
      state.commit(action)
      #expect(state.record.phase == phase, "entry \(state.index): \(action)")
    }
    #expect(state.record.owner == .group)
    #expect(
      state.record.fencingToken(for: LogIndex(1))
        > MigratingState.record(origin: .store).fencingToken(for: state.index))
  }

  @Test("a write that a freeze refuses keeps its ordinal")
  func frozenWrite() {
    var state = MigratingState(origin: .group)
    state.commit(.freeze)
    #expect(state.put([1], [5], Self.session) == .refused(.migrating(.default)))
    state.commit(.claim)
    _ = state.put([1], [6], Self.session)
    for outside: [UInt8] in [[2], [1, 9, 0]] { _ = state.put(outside, [7]) }
    state.commit(.copy(MigratingState.put([1], [8])))
    #expect(state.store.values(of: .default) == [[1]: [6]])
  }

  @Test("a keyspace can be dropped only after the finish", arguments: [MigrationSide.group, .store])
  func drop(owner: MigrationSide) {
    var state = MigratingState(origin: owner)
    state.apply(.dropKeyspace(.default, id: 1))
    #expect(state.store.records.count == 1)
    state.commit(.finish)
    #expect(state.store.controls.migration(of: .default)?.readRoute == (owner == .store ? .moved : nil))
    state.apply(.dropKeyspace(.default, id: 1))
    #expect(state.store.records.isEmpty && state.store.controls.isEmpty)
  }

  @Test("a group that moved or was forced is not the migration's home")
  func clones() {
    func home(_ group: UInt64, _ addresses: String...) -> MigrationHome {
      let members = addresses.map {
        GroupMember(node: NodeID(1), directory: DirectoryID(high: 0, low: 0), address: $0)
      }
      return MigrationHome(GroupMembers(group: GroupID(high: 0, low: group), members: members), inode: 0)
    }
    #expect(home(1, "a", "b").isContinued(by: home(1, "b", "c")))
    #expect(!home(1, "a", "b").isContinued(by: home(1, "c", "d")))
    #expect(!home(1, "a", "b").isContinued(by: home(2, "a")))
    #expect(MigratingState.home.isContinued(by: home(1, "a")))
    #expect(!MigratingState.home.isContinued(by: MigrationHome(nil, inode: 8)))
  }

  @Test("each step has its golden bytes, and no prefix of them decodes")
  func coding() throws {
    let home = "00000000 01000000 0700000000000000"
    let record = """
      01 00000000000000010000000000000002 0100000073 01 0100000001 01000000020000000109 \(home) \
      01 00 0000000000000000 0000 0000000000000000 00 00 00 00000000
      """
    let golden: [(MigrationAction, String)] = [
      (.start(MigratingState.record(origin: .store)), "00 51000000 \(record)"), (.claim, "01"),
      (.identify("i"), "02 0100000069"),
      (.relocate(MigratingState.home), "03 \(home)"), (.advance(.shadow), "04 02"),
      (.copy(MigratingState.put([1], [2])), "05 06000000 010101000102"),
      (.settle(Self.session, Ordinal(5), isConflict: true), "06 \(Self.session) 0500000000000000 01"),
      (.freeze, "07"),
      (.thaw(freeze: LogIndex(6)), "08 0600000000000000"),
      (.switchOwner(freeze: LogIndex(6)), "09 0600000000000000"),
      (.skip([[3]]), "0a 01000000 0100000003"), (.suspend(.clone), "0b 03"),
      (.resume(MigratingState.home, acceptsLoss: true), "0c \(home) 01"), (.finish, "0d"),
    ]
    for (action, hex) in golden {
      let command = Command.migration(MigrationCommand(action, in: .default, epoch: LogIndex(9))).stamped(
        at: LogTime(milliseconds: 8))
      let bytes = command.encode()
      let expected = "0210 0700000064656661756c74 0900000000000000 0800000000000000 \(hex)".filter {
        $0 != " "
      }
      #expect(bytes.map { ($0 < 16 ? "0" : "") + String($0, radix: 16) }.joined() == expected)
      #expect(try Command(decoding: bytes) == command)
      #expect(bytes.indices.allSatisfy { (try? Command(decoding: Array(bytes[..<$0]))) == nil })
    }
  }
}

@Suite("Migration: gates and guards")
struct MigrationGateTests {
  private static func evidenceAtTheLimits() -> CutoverEvidence {
    var evidence = CutoverEvidence()
    evidence.isFollowing = true
    evidence.areRootsEqual = true
    evidence.lag = .milliseconds(400)
    evidence.quiet = .seconds(60)
    evidence.shadow.observed = .seconds(60)
    evidence.shadow.matches = 1000
    evidence.shadow.errorRate = 0.001
    evidence.shadow.p99Difference = .milliseconds(5)
    evidence.shadow.memoryGrowth = 0.1
    return evidence
  }

  @Test("each gate closes alone, just beyond its limit or without a measurement")
  func gates() {
    let faults: [(String, (inout CutoverEvidence) -> Void)] = [
      ("copy", { $0.isFollowing = false }), ("roots", { $0.areRootsEqual = false }),
      ("roots", { $0.areRootsEqual = nil }),
      ("lag", { $0.lag = .milliseconds(401) }), ("skipped_keys", { $0.unsupportedKeys = 1 }),
      ("pushes", { $0.pushes = 1 }),
      ("no_direct_writes", { $0.quiet = .seconds(59) }),
      ("shadow_time", { $0.shadow.observed = .seconds(59) }),
      ("matches", { $0.shadow.matches = 999 }), ("error_rate", { $0.shadow.errorRate = 0.0011 }),
      ("p99_difference", { $0.shadow.p99Difference = .microseconds(5001) }),
      ("p99_difference", { $0.shadow.p99Difference = nil }),
      ("memory_growth", { $0.shadow.memoryGrowth = 0.11 }),
    ]
    for (name, fault) in faults {
      var evidence = Self.evidenceAtTheLimits()
      fault(&evidence)
      #expect(
        evidence.gates(for: MigratingState(origin: .store).record, CutoverLimits()).filter { !$0.isOpen }.map(
          \.name) == [name])
    }
  }

  @Test("the window forgets old samples, and the P99 ignores the slowest hundredth")
  func window() {
    var window = ShadowWindow(now: .zero)
    for second in 0..<100 {
      window.measured(memory: (1000 + second) << 20, now: .seconds(second))
      for call in 0..<100 {
        let latency: Duration? =
          second < 25 ? nil : .microseconds(call == 0 ? 900_000 : call == 1 ? 4096 : 100)
        window.read(origin: .microseconds(1024), destination: latency, isProbe: true, now: .seconds(second))
      }
    }
    let recent = window.summary(over: .seconds(60), now: .seconds(99))
    #expect(recent.errorRate == 0 && recent.p99Difference == .microseconds(3072))
    #expect(recent.memoryGrowth == 60.0 / 1039)
    #expect(window.summary(over: .seconds(100), now: .seconds(99)).errorRate == 0.25)
    #expect(window.summary(over: .seconds(60), now: .seconds(200)).errorRate == nil)
  }

  @Test("a wipe in steps is stopped, and a busy queue is not")
  func massDeletion() {
    var wipe = MassDeletionGuard()
    #expect(
      (1...6).map { wipe.allows(deleting: 10, leaving: 100 - 10 * $0, now: .seconds($0)) } == [
        true, true, true, true, true, false,
      ])
    var queue = MassDeletionGuard()
    let verdicts = (1...50).map { queue.allows(deleting: 10, leaving: 20, now: .seconds($0)) }
    #expect(!verdicts.contains(false))
  }

  @Test("the ledger keeps a write until a barrier that began after its end")
  func ledger() {
    var hash = SHA256()
    let write = WriteLedger.Write(key: [1], value: [], using: &hash)
    let deletion = WriteLedger.Write(key: [1], value: nil, using: &hash)
    var ledger = WriteLedger()
    ledger.begin(write)
    ledger.beginBarrier()
    ledger.end(write)
    ledger.endBarrier()
    #expect(ledger.contains(write) && !ledger.contains(deletion))
    ledger.beginBarrier()
    ledger.endBarrier()
    #expect(ledger.isEmpty)
  }

  @Test("differing ranges cover each changed key and little else", arguments: 0..<12 as Range<UInt64>)
  func differences(seed: UInt64) {
    var random = SplitMix64(seed: seed)
    let keys = (0..<3000).map { [UInt8($0 >> 8), UInt8($0 & 255)] }
    let changed = Set(keys.shuffled(using: &random).prefix(Int(seed)))
    func tree(_ side: UInt8) -> MerkleTree {
      var builder = MerkleTreeBuilder()
      var hash = SHA256()
      for key in keys where !changed.contains(key) || key[1] % 3 != side {
        builder.append(
          key: key, digest: EntryDigest.of(key: key, value: [changed.contains(key) ? side : 9], using: &hash),
          valueBytes: 1)
      }
      return builder.finish()
    }
    let ranges = tree(0).ranges(differingFrom: tree(1))
    let covered = keys.filter { key in ranges.contains { $0.contains(key) } }
    #expect(changed.isSubset(of: covered) && covered.count <= 2 * MerkleTree.leafCapacity * changed.count)
  }
}
