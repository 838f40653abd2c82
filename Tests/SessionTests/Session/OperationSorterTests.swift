import StreamDiffCore
import Testing
@testable import FilesSupport
import StreamDiffSession

/// Sorts the operations of a round without a session.
@Suite struct OperationSorterTests {
  private static func put(_ path: String, isNew: Bool = true) -> PlannedOperation {
    PlannedOperation(
      key: Array(path.utf8) + [0], change: .put(valueBytes: 1),
      expectation: isNew ? .absent : .digest(SHA256.digest([])))
  }

  private static func delete(_ path: String) -> PlannedOperation {
    PlannedOperation(key: Array(path.utf8) + [0], change: .delete, expectation: .digest(SHA256.digest([])))
  }

  private static func piece(_ path: String, _ change: PlannedOperation.Change) -> PlannedOperation {
    PlannedOperation(
      key: Array(path.utf8) + [0, 2] + SHA256.digest(Array(path.utf8)).bytes, change: change,
      expectation: change == .delete ? .digest(SHA256.digest([])) : .absent)
  }

  /// Describes operations in their order: "+a" a record, "+a." content, "-a" and "-a." deletions.
  private static func text(_ operations: [PlannedOperation]) -> [String] {
    operations.map { operation in
      let path = String(decoding: operation.key.prefix { $0 != 0 }, as: UTF8.self)
      let isRecord = operation.key.last == 0 && operation.key.count { $0 == 0 } == 1
      return (operation.change == .delete ? "-" : "+") + path + (isRecord ? "" : ".")
    }
  }

  private static func sort(
    _ operations: [PlannedOperation], exclude: [String] = [], source: [String] = [],
    skipped names: [String] = [], deletions: SyncOptions.Deletions = .guarded, pages: Int = 1000
  ) throws -> (now: [String], later: [String], skipped: Int) {
    var rules = PlanRules()
    rules.deletions = deletions
    rules.skipped = Set(names.map { Array($0.utf8) })
    rules.exclusions = try Exclusions(exclude)
    let content = MapContent(
      Dictionary(uniqueKeysWithValues: source.map { (Array($0.utf8) + [UInt8(0)], [UInt8(1)]) }))
    var sorter = DirectorySorter(content, rules)
    var (now, skipped) = ([PlannedOperation](), 0)
    var later = SortedOperations.Stage.allCases.map { _ in [PlannedOperation]() }
    var start = 0
    while start < operations.count {
      let sorted = try sorter.sort(Array(operations[start..<min(start + pages, operations.count)]))
      now += sorted.now.map(\.operation)
      for (operation, stage) in sorted.later { later[stage.rawValue].append(operation) }
      skipped += sorted.skipped
      start += pages
    }
    let rest = sorter.finish()
    for (operation, stage) in rest.later { later[stage.rawValue].append(operation) }
    return (
      Self.text(now + rest.now.map(\.operation)), Self.text(Array(later.joined())), skipped + rest.skipped
    )
  }

  @Test("a skipped name keeps what lies below it and its side files, and holds no other deletion back")
  func skippedNames() throws {
    let paths = ["d/", "d/a", "d/a-b", "d/a-wal", "d/a/x", "d/ab", "e"]
    let sorted = try Self.sort(paths.map(Self.delete), skipped: ["d/a"])
    #expect(sorted.now.isEmpty && sorted.later == ["-d/a-b", "-d/ab", "-e"])
  }

  @Test("the record of a database waits for the content of its log", arguments: [true, false])
  func databaseWithLog(isNew: Bool) throws {
    let paths = ["a", "a-b", "a-wal", "b"]
    let sorted = try Self.sort(
      paths.flatMap { [Self.put($0, isNew: isNew), Self.piece($0, .put(valueBytes: 1))] })
    #expect(sorted.now == ["+a.", "+a-b.", "+a-b", "+a-wal.", "+b.", "+b"])
    #expect(sorted.later == ["+a-wal", "+a"])
  }

  @Test(
    "content comes before the record that names it, deletions last, however the plan is cut", arguments: 1...5
  )
  func order(pages: Int) throws {
    let plan = [
      Self.put("a", isNew: false), Self.piece("a", .put(valueBytes: 1)), Self.piece("a", .delete),
      Self.delete("b"),
      Self.piece("b", .delete), Self.put("c/"), Self.put("c/d"), Self.piece("c/d", .put(valueBytes: 1)),
    ]
    let sorted = try Self.sort(plan, pages: pages)
    #expect(sorted.now == ["+a.", "+a", "+c/", "+c/d.", "+c/d"])
    #expect(sorted.later == ["-b", "-a.", "-b."] && sorted.skipped == 0)
  }

  @Test(
    "a path that changes its kind is deleted before it is put, and a directory after what it holds",
    arguments: 1...9)
  func changesOfKind(pages: Int) throws {
    let toDirectory = [
      Self.delete("a"), Self.piece("a", .delete), Self.put("a-b"), Self.put("a/"), Self.put("a/c"),
      Self.piece("a/c", .put(valueBytes: 1)), Self.put("a/d/"), Self.put("a/d/e"), Self.put("b"),
    ]
    var sorted = try Self.sort(toDirectory, pages: pages)
    #expect(sorted.now == ["+a-b", "+a/c.", "+b"])
    #expect(sorted.later == ["-a", "+a/", "+a/c", "+a/d/", "+a/d/e", "-a."])
    let toFile = [
      Self.put("a"), Self.piece("a", .put(valueBytes: 1)), Self.put("a-b"), Self.delete("a/"),
      Self.delete("a/c"),
      Self.piece("a/c", .delete), Self.delete("a/d/"), Self.delete("a/d/e"), Self.put("b"),
    ]
    sorted = try Self.sort(toFile, pages: pages)
    #expect(sorted.now == ["+a.", "+a-b", "+b"])
    #expect(sorted.later == ["-a/c", "-a/d/e", "-a/d/", "-a/", "+a", "-a/c."])
  }

  @Test("without deletions a file's old pieces still go, and whole files stay")
  func noDeletions() throws {
    let plan = [
      Self.put("a", isNew: false), Self.piece("a", .delete), Self.delete("b"), Self.piece("b", .delete),
    ]
    let sorted = try Self.sort(plan, deletions: .none)
    #expect(sorted.later == ["-a."] && sorted.skipped == 2)
  }

  @Test("excluded entries stay, and the directories that hold them", arguments: 1...4)
  func exclusions(pages: Int) throws {
    let plan = [
      Self.delete("d/"), Self.delete("d/a"), Self.delete("d/e/"), Self.delete("d/e/x.log"),
      Self.piece("d/e/x.log", .delete), Self.delete("d/f/"), Self.delete("d/f/y"), Self.delete("g/"),
    ]
    let sorted = try Self.sort(plan, exclude: ["*.log"], pages: pages)
    #expect(sorted.later == ["-d/a", "-d/f/y", "-d/f/", "-g/"])
    #expect(sorted.skipped == 4)
  }

  @Test("a push is refused where an entry that stays lies under a file of the source")
  func inTheWay() throws {
    let plan = [Self.put("d"), Self.delete("d/"), Self.delete("d/e/"), Self.delete("d/e/x.log")]
    let error = #expect(throws: SyncLocalError.self) {
      try Self.sort(plan, exclude: ["*.log"], source: ["d"])
    }
    #expect(error?.code == .inTheWay && error?.detail.contains("d/e/x.log") == true)
    // The other way round: a directory of the source takes a file's name, deletions or not.
    let sorted = try Self.sort([Self.delete("d"), Self.put("d/")], source: ["d/"], deletions: .none)
    #expect(sorted.now.isEmpty && sorted.later == ["-d", "+d/"] && sorted.skipped == 0)
  }

  @Test("deletions count over all rounds of a push, and the same file counts once")
  func guardOverRounds() throws {
    let guardian = DeletionGuard()
    func round(_ names: ClosedRange<Int>) -> DeletionGuard.Round {
      var round = DeletionGuard.Round(isDirectory: false)
      for name in names { round.delete([UInt8(name)], isFile: true) }
      round.extra = names.count
      return round
    }
    // 10 there, 6 in the source: 4 go.
    try guardian.pass(round(1...4), entries: 10, source: (6, 6))
    // Two of them were changed meanwhile and are still there, one more is new: 5 of 11 in all.
    try guardian.pass(round(3...5), entries: 9, source: (6, 6))
    // Two more: 7 of 13.
    let error = #expect(throws: SyncLocalError.self) {
      try guardian.pass(round(6...7), entries: 8, source: (6, 6))
    }
    #expect(error?.code == .tooManyDeletions(count: 7, of: 13))
    // An empty source deletes nothing, however little is there.
    #expect(throws: SyncLocalError.self) {
      try DeletionGuard().pass(round(1...1), entries: 1, source: (0, 0))
    }
  }

  @Test("held operations come back in order, also from the file they went to when they were many")
  func heldOperations() async throws {
    let pool = ReadPool(threads: 1, queued: 4)
    defer { pool.stop() }
    func operation(_ number: Int) -> PlannedOperation {
      PlannedOperation(
        key: Array("\(number)".utf8) + [UInt8](repeating: 7, count: 1500),
        change: number % 3 == 0 ? .delete : .put(valueBytes: number * 1000),
        expectation: number % 2 == 0 ? .any : .digest(SHA256.digest([])))
    }
    for count in [0, 1, 7000] {
      var held = HeldOperations()
      for number in 0..<count {
        try held.append(operation(number))
        try await held.spillIfFull(on: pool, in: .temporary)
      }
      #expect(held.count == count)
      var next = 0
      try await held.takeAll(on: pool) { batch in
        #expect(batch == batch.indices.map { operation(next + $0) })
        next += batch.count
      }
      #expect(next == count && held.count == 0)
    }
  }
}
