import Glibc
public import StreamDiffCore
import Synchronization

/// The sink of a session that pulls into an NDJSON file.
///
/// Collects operations and merges them with the entries of the file. `publish` then writes a new file in key order
/// beside the old one, and renames it. Until then the old file does not change.
public final class NDJSONSink: SyncSink {
  /// `nil` for standard output.
  private let writer: EntryFileWriter?
  private let bounds: SortBounds
  private let state: Mutex<State>
  private let isPublishing = Atomic<Bool>(false)

  private struct State {
    /// The entries that the peer compares with its own.
    var reported: SortedEntries
    /// The entries that the file is to have, where these are more: excluded ones, and those that only the file has and
    /// keeps.
    var complete: SortedEntries?
    /// Sorts the operations for `reported`.
    var sorter: RunSorter
    /// Sorts the operations for `complete` without deletions; nil where both get the same.
    var puts: RunSorter?
    var operations: UInt64 = 0
    var deletions = 0
    var hasChanges = false
    /// Whether the temporary file of a killed pull is removed. Not before `seal`, as a pull may only compare.
    var hasCleanedUp = false
    /// The file as it was read; nil where there was none.
    var stamp: FileStamp?
    /// `nil` for standard output and for a dry run.
    var journal: OperationJournal?
    /// Whether the operations include those of an earlier pull, which later ones may have undone.
    var isResumed: Bool = false
    /// The operations that have no net effect.
    var undone: Int = 0

    /// The entries that the file is to have.
    var fileEntries: SortedEntries { complete ?? reported }
  }

  /// The content when the sink was opened, without excluded entries.
  public let before: ComparedContent
  /// `before`, with its values.
  let scanned: SortedEntries
  /// All entries of the file when the sink was opened.
  private let original: SortedEntries
  /// Whether the file ended in an incomplete line. It must then be written even if all entries are equal.
  let isCut: Bool
  /// Set if `pull --values` found lines in the file.
  let valuesGuard: ValuesGuard?
  private let rules: PullRules

  private init(
    _ writer: EntryFileWriter?, _ reported: SortedEntries, complete: SortedEntries?,
    _ old: EntryFile.Content?,
    isKeyless: Bool, _ valuesGuard: ValuesGuard?, _ rules: PullRules, _ bounds: SortBounds
  ) {
    (self.writer, self.rules, self.bounds) = (writer, rules, bounds)
    isCut = old?.isCut ?? false
    self.valuesGuard = valuesGuard
    before = ComparedContent(reported, files: reported.tree.count)
    scanned = reported
    original = complete ?? reported
    state = Mutex(
      State(
        reported: reported, complete: complete, sorter: RunSorter(bounds),
        puts: rules.keepsOthers ? RunSorter(bounds) : nil, hasChanges: isCut || isKeyless,
        stamp: old?.stamp, journal: rules.isDryRun ? nil : writer?.openJournal()))
  }

  /// Reads the file, if there is one. Where `path` is a symbolic link, its target is read and written, and the link
  /// stays.
  ///
  /// - Throws: `FileError`, also for a link without a target.
  package static func open(
    _ path: String, rules: PullRules = PullRules(), meter: ScanMeter = ScanMeter(),
    bounds: SortBounds = SortBounds()
  ) async throws -> NDJSONSink {
    let isStream = path == StandardStream.name
    let path = try await FileThreads.run { () throws(FileError) in isStream ? path : try target(of: path) }
    let writer = try await FileThreads.run { () throws(FileError) -> EntryFileWriter? in
      guard !isStream else { return nil }
      // Pulls that wait take turns by the lock of a single file, whose name in the keyspace does not matter.
      try rules.claim?.require(
        TreeLocation(file: path, named: Array("lines".utf8)).pinned(), isDryRun: rules.isDryRun, opener: nil)
      return try EntryFileWriter(path)
    }
    let bounds = await FileThreads.run { [bounds] in
      var placed = bounds
      if !isStream { placed.directory = SpoolSpace(near: path).directoryForOperations }
      return placed
    }
    let file = EntryFile(
      path: path, format: rules.lines, isDestination: true, dropsCutLine: rules.dropsCutLine, meter: meter,
      bounds: bounds)
    let old = writer?.stamp != nil ? try await file.read() : nil
    let hasMore = rules.keepsOthers || !rules.exclusions.isEmpty
    let valuesGuard = ValuesGuard(of: path, old, rules)
    // Lines without keys cannot be compared, so all of them are replaced.
    let isKeyless = valuesGuard?.isKeyless ?? false
    return try await FileThreads.run { () throws(FileError) in
      let complete =
        if let old, !isKeyless { old.entries } else { try SortedEntries(merging: [], in: bounds.directory) }
      return NDJSONSink(
        writer, try complete.without(rules.exclusions), complete: hasMore ? complete : nil, old,
        isKeyless: isKeyless, valuesGuard, rules, bounds)
    }
  }

  var spool: SpoolSpace { SpoolSpace(home: bounds.directory) }

  private static func target(of path: String) throws(FileError) -> String {
    var status = stat()
    guard lstat(PathText.cString(path), &status) == 0, status.st_mode & S_IFMT == S_IFLNK else { return path }
    guard let resolved = PathText.resolved(path) else {
      throw FileError(.io, path: path, "is a link without a target; remove it, or name the file itself")
    }
    return resolved
  }

  /// Removes the temporary file that `publish` may have begun to write, as the program ends.
  public func abandon() {
    writer?.removeTemporary(isOurs: isPublishing.load(ordering: .relaxed))
  }

  /// Whether a stopped pull has left operations, which `content` includes.
  var continuesPull: Bool { state.withLock { $0.journal?.isInherited ?? false } }

  /// - Parameter isKept: whether the next pull continues with the operations of this one.
  func closeJournal(isKept: Bool) {
    state.withLock { state in
      if isKept { state.journal?.close() } else { state.journal?.remove() }
    }
  }

  private func resume(_ state: inout State) throws(FileError) {
    guard !state.isResumed, var journal = state.journal, journal.isInherited else { return }
    state.isResumed = true
    try journal.replay { operations throws(FileError) in
      // The earlier pull may have had other exclusions.
      guard !operations.contains(where: { rules.exclusions.contains(operations.bytes[$0.key]) }) else {
        return
      }
      try take(operations, into: &state)
    }
    state.journal = journal
  }

  /// Replaces the counts of a resumed pull by its net effect, and takes back the kept entries that the source lacks.
  private func settle(_ state: inout State) throws {
    var old = RecordCursor(entries: scanned)
    var new = RecordCursor(entries: state.reported)
    var changes = 0
    state.deletions = 0
    while let pair = try old.merge(&new) {
      if pair.differs { changes += 1 }
      if pair.right == nil { state.deletions += 1 }
    }
    state.undone = Int(state.operations) - changes
    guard rules.keepsOthers else { return }
    // A merge needs sequence numbers to prefer the source's entries.
    var sorter = RunSorter(bounds)
    try state.reported.visitAll { entry throws(FileError) in
      try sorter.add(entry.key, entry.value, sequence: 1)
    }
    try sorter.spill()
    state.complete = try SortedEntries(merging: [original.asRun] + sorter.runs, in: bounds.directory)
  }

  /// The content with the operations of earlier sessions, those that broke off included.
  public func content() async throws -> any SyncContent { try await seal() }

  public func apply(
    _ run: OperationRun, done: @escaping @Sendable (Result<AppliedRun, any Error>) -> Void
  ) async throws {
    try await FileThreads.run { () throws(FileError) in
      try self.state.withLock { state throws(FileError) in
        try self.resume(&state)
        try self.take(run.operations, into: &state)
        state.journal?.append(run.operations)
      }
    }
    done(.success(AppliedRun()))
  }

  private func take(_ operations: EncodedOperations, into state: inout State) throws(FileError) {
    let first = state.operations + 1
    if !rules.exclusions.isEmpty {
      for operation in operations { try rules.check(operations.bytes[operation.key]) }
    }
    try Self.add(operations, from: first, to: &state.sorter, bounds)
    if state.puts != nil {
      var puts = state.puts.take() ?? RunSorter(bounds)
      try Self.add(operations, from: first, to: &puts, bounds, putsOnly: true)
      state.puts = puts
    }
    state.operations += UInt64(operations.count)
    let deletions = operations.count { $0.kind == .delete }
    state.deletions += deletions
    if !rules.keepsOthers || deletions < operations.count { state.hasChanges = true }
  }

  private static func add(
    _ operations: EncodedOperations, from first: UInt64, to held: inout RunSorter, _ bounds: SortBounds,
    putsOnly: Bool = false
  ) throws(FileError) {
    var sorter = exchange(&held, with: RunSorter(bounds))
    var sequence = first
    for operation in operations {
      defer { sequence += 1 }
      if putsOnly, operation.kind == .delete { continue }
      let value = operation.kind == .put ? operations.bytes[operation.value] : nil
      try sorter.add(operations.bytes[operation.key], value, sequence: sequence)
    }
    held = sorter
  }

  public func seal() async throws -> any SyncContent {
    try await FileThreads.run { () throws in
      try self.state.withLock { state throws in
        try self.resume(&state)
        if !state.hasCleanedUp, !self.rules.isDryRun {
          self.writer?.removeTemporary()
          state.hasCleanedUp = true
        }
        try state.sorter.spill()
        try state.puts?.spill()
        if !state.sorter.runs.isEmpty {
          state.reported = try SortedEntries(
            merging: [state.reported.asRun] + state.sorter.runs, in: self.bounds.directory)
          if let complete = state.complete {
            state.complete = try SortedEntries(
              merging: [complete.asRun] + (state.puts ?? state.sorter).runs, in: self.bounds.directory)
          }
          state.sorter = RunSorter(self.bounds)
          if state.puts != nil { state.puts = RunSorter(self.bounds) }
          if state.isResumed { try self.settle(&state) }
        }
        return state.reported
      }
    }
  }

  public func summary() async throws -> PullSummary {
    try await FileThreads.run { () throws(FileError) in
      try self.state.withLock { state throws(FileError) in
        var (kept, tree) = (0, state.reported.tree)
        if self.rules.keepsOthers {
          (kept, tree) = (state.deletions, try state.fileEntries.without(self.rules.exclusions).tree)
        }
        return PullSummary(
          changed: Int(state.operations) - state.undone - kept, deleted: state.deletions - kept,
          entries: tree.count,
          bytes: UInt64(tree.bytes), root: tree.root)
      }
    }
  }

  /// Hands the sealed content to `emit` as lines, many at a time: for a destination that is a stream.
  public func visitLines(_ emit: @escaping @Sendable ([UInt8]) -> Void) async throws {
    try await FileThreads.run { () throws(FileError) in
      var lines: [UInt8] = []
      let entries = self.state.withLock(\.fileEntries)
      try self.rules.lines.check(entries)
      try entries.visitAll { entry throws(FileError) in
        self.rules.lines.append(entry, to: &lines)
        guard lines.count >= 64 << 10 else { return }
        emit(lines)
        lines.removeAll(keepingCapacity: true)
      }
      emit(lines)
    }
  }

  /// Replaces the file by one with the sealed content. At any moment it has its old content or the new one. Does
  /// nothing when the file exists and no operation changed it.
  ///
  /// - Throws: `FileError`, `.changed` where somebody else has written to the file since it was read: it stays as it is;
  ///   `SyncLocalError` where too many entries would be deleted.
  public func publish() async throws {
    try await FileThreads.run { () throws in
      try self.state.withLock { state throws in
        try self.writer?.recover()
        guard let writer = self.writer, state.hasChanges || writer.stamp == nil else {
          state.journal?.remove()
          return
        }
        try self.check(state)
        self.isPublishing.store(true, ordering: .relaxed)
        defer { self.isPublishing.store(false, ordering: .relaxed) }
        state.stamp = try writer.replace(state.stamp, with: state.fileEntries, as: self.rules.lines)
        state.hasChanges = false
        state.journal?.remove()
        try self.reportChanges(to: state.reported)
      }
    }
  }

  private func reportChanges(to entries: SortedEntries) throws {
    guard let onChange = rules.onChange else { return }
    var old = RecordCursor(entries: scanned)
    var new = RecordCursor(entries: entries)
    while let pair = try old.merge(&new) {
      guard pair.differs, pair.right != nil || !rules.keepsOthers else { continue }
      onChange(pair.key, pair.right == nil)
    }
  }

  /// Throws what `publish` would refuse, and writes nothing.
  func rehearse() async throws {
    try await FileThreads.run { () throws in
      try self.state.withLock { state throws in
        if state.hasChanges { try self.check(state) }
      }
    }
  }

  private func check(_ state: State) throws {
    if rules.guards(keys: before.tree.count) {
      try DeletionGuard.check(state.deletions, of: before.tree.count, .entries, state: PullRules.lateRefusal)
    }
    try rules.lines.check(state.fileEntries)
    try valuesGuard?.check(state.reported, deletions: state.deletions)
    try rules.deletionTally?.count(
      from: before.tree.count + (valuesGuard?.keylessLines ?? 0),
      to: state.reported.tree.count, noun: "entries")
  }
}
