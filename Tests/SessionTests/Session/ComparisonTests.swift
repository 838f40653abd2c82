import StreamDiffCore
import Testing
@testable import FilesSupport
import StreamDiffSession

struct ListedDifferences: Differences {
  var operations: [PlannedOperation] = []

  mutating func add(_ operations: [PlannedOperation]) { self.operations += operations }
}

/// Answers comparisons in this process. It runs a session once for each of its contents, as a client does whose connection
/// breaks after the last difference.
final class LocalReceiver: ComparedReceiver {
  private static let pool = ReadPool(threads: 2, queued: 64)

  private let contents: [MapContent]
  let sessions = Count()

  init(_ contents: [[UInt8]: [UInt8]]...) { self.contents = contents.map { MapContent($0) } }

  func run(_ session: ComparisonSession) async throws -> SyncOutcome {
    sessions.add(1)
    var outcomes: [SyncOutcome] = []
    for content in contents { outcomes.append(try await session.run(against: content, pool: Self.pool)) }
    return try #require(outcomes.last)
  }
}

@Suite struct ComparisonTests {
  private static func entries(_ keys: Range<UInt8>) -> [[UInt8]: [UInt8]] {
    Dictionary(uniqueKeysWithValues: keys.map { ([$0], [$0]) })
  }

  private static var guarded: Comparison {
    var question = Comparison(keyspace: .default, kind: .plain)
    question.rules = PlanRules()
    return question
  }

  @Test("a comparison returns each difference once, and the receiver's hello", arguments: UInt64(1)...4)
  func listsDifferences(seed: UInt64) async throws {
    var maker = EntryMaker(seed: seed)
    let old = maker.entries(2000, valueBytes: 1...40)
    var new = old
    maker.change(&new, 30)
    let found = try await LocalReceiver(old).compare(MapContent(new), Self.guarded, into: ListedDifferences())
    let differing = Set(old.keys).union(new.keys).filter { old[$0] != new[$0] }
    let keys = found.differences.operations.map(\.key)
    #expect(Set(keys) == differing && keys.count == differing.count)
    #expect(found.outcome == .compared(found.position, differences: differing.count))
    #expect(found.refusal == nil && found.receiver?.root == MapContent(old).tree.root)
  }

  @Test("the guard's refusal comes with all differences, from one session")
  func refusal() async throws {
    let receiver = LocalReceiver(Self.entries(0..<100))
    let source = MapContent(Self.entries(0..<10))
    let found = try await receiver.compare(source, Self.guarded, into: ListedDifferences())
    #expect(found.refusal?.code == .tooManyDeletions(count: 90, of: 100))
    #expect(found.differences.operations.count == 90 && receiver.sessions.value == 1)
    #expect(try await receiver.compare(source, Comparison(keyspace: .default, kind: .plain)).refusal == nil)
  }

  @Test("a new connection forgets the differences and the verdict of the former one")
  func beginsAgain() async throws {
    let receiver = LocalReceiver(Self.entries(0..<100), Self.entries(0..<9))
    let source = MapContent(Self.entries(0..<10))
    let found = try await receiver.compare(source, Self.guarded, into: ListedDifferences())
    #expect(found.differences.operations.map(\.key) == [[9]] && found.refusal == nil)
  }

  @Test("a refusal in the middle of the round still gives all differences")
  func earlyRefusal() async throws {
    let receiver = LocalReceiver(Self.entries(0..<100))
    let source = RefusingSource(content: MapContent(Self.entries(0..<99)))
    let found = try await receiver.compare(source, Self.guarded, into: ListedDifferences())
    #expect(found.refusal?.detail == "no deletion is allowed")
    #expect(found.differences.operations.map(\.key) == [[99]] && receiver.sessions.value == 2)
  }
}

/// Refuses its first guarded deletion at once, as the source of `push --file` does.
private struct RefusingSource: SyncSource {
  let content: MapContent

  var index: LogIndex { content.index }
  var tree: MerkleTree { content.tree }

  func readRecords(from lower: [UInt8], to upper: [UInt8]?, limit: Int, into records: inout [DigestRecord])
    throws
  {
    try content.readRecords(from: lower, to: upper, limit: limit, into: &records)
  }

  func readValues(of keys: [[UInt8]], _ visit: (Int, RawSpan) throws -> Void) throws {
    try content.readValues(of: keys, visit)
  }

  func sorter(_ rules: PlanRules, for kind: KeyspaceKind) -> any OperationSorter {
    rules.deletions == .guarded ? Sorter() : content.sorter(rules, for: kind)
  }

  private struct Sorter: OperationSorter {
    let deletions = DeletionGuard.Round(isDirectory: false)

    func sort(_ operations: [PlannedOperation]) throws -> SortedOperations {
      throw SyncLocalError(.tooManyDeletions(count: 1, of: 1), "no deletion is allowed")
    }

    func finish() -> SortedOperations { SortedOperations() }
  }
}
