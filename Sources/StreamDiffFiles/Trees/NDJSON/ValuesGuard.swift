import CLinux
import Glibc
import StreamDiffCore

/// Protects the lines of an existing file from `pull --values`. Such a file does not name its keys, so the comparison
/// with the keyspace cannot tell alone which lines the pull would lose. The methods block.
struct ValuesGuard: Sendable {
  private let path: String
  private let rules: PullRules
  private let format: ValuesFormat
  private let old: EntryFile.Content

  /// - Returns: `nil` if the pull has another format, or the file has no lines.
  init?(of path: String, _ old: EntryFile.Content?, _ rules: PullRules) {
    guard case .values(let format) = rules.lines, let old, old.lines > 0 else { return nil }
    (self.path, self.rules, self.format, self.old) = (path, rules, format, old)
  }

  var isKeyless: Bool { format.keyFields.isEmpty }

  /// Lines that the comparison does not see, because they have no keys.
  var keylessLines: Int { isKeyless ? old.lines : 0 }

  /// Lines that a later line with the same key replaces.
  var repeatedLines: Int { isKeyless ? 0 : old.lines - old.entries.tree.count }

  private var keepsLines: Bool { rules.keepsOthers || !rules.exclusions.isEmpty }
  private var fieldNames: String {
    format.keyFields.prefix(8).map { printable($0) }.joined(separator: " or ")
  }

  /// Whether the key of some line depends on which of the possible key fields is the real one.
  func hasAmbiguousLines() throws(FileError) -> Bool {
    guard format.keyFields.count > 1 else { return false }
    return try count(.ambiguous) > 0
  }

  /// Refuses `--no-delete` and `--exclude` unless the lines to keep are known. Call it before the fetch.
  func checkKeptLines() throws(FileError) {
    guard keepsLines else { return }
    if isKeyless { throw cannotKeep("the values do not contain their keys") }
    if try hasAmbiguousLines() {
      throw cannotKeep("the key field may be \(fieldNames)", remedy: "name it with --key FIELD")
    }
    if repeatedLines > 0 {
      throw cannotKeep(
        "\(repeatedLines) of its lines have the same \(fieldNames) as another",
        remedy: "remove them, or pull to another path")
    }
    if try 2 * count(.keyless) > old.lines {
      throw cannotKeep("most of its lines have no field \(fieldNames)")
    }
  }

  /// Decides whether the fetched entries may take the place of the file.
  ///
  /// - Parameters:
  ///   - fetched: the keyspace's entries, without excluded ones.
  ///   - deletions: how many keys only the file has.
  func check(_ fetched: SortedEntries, deletions: Int) throws {
    if keepsLines { try checkKeyField(of: fetched) }
    guard rules.isGuarded || rules.keepsOthers else { return }
    guard !isKeyless else { return try checkKeyless(fetched) }
    if rules.isGuarded { try checkLoss(of: deletions + repeatedLines, among: old.lines) }
    guard try holdsOtherRecords(than: fetched) else {
      if rules.isGuarded { try checkChangedRecords(fetched, besides: deletions + repeatedLines) }
      return
    }
    let finding = "its records have other fields than those of \(format.keyspace)"
    guard rules.isGuarded else { throw cannotKeep(finding) }
    throw SyncLocalError(
      .tooManyDeletions(count: old.lines, of: old.lines),
      "\(path) looks unrelated: \(finding); nothing has been changed")
  }

  /// The field came from a sample. It must hold for every entry before it decides which lines stay.
  private func checkKeyField(of fetched: SortedEntries) throws(FileError) {
    var buffer: [UInt8] = []
    try fetched.visitAll { entry throws(FileError) in
      buffer.removeAll(keepingCapacity: true)
      guard let value = entry.value else { return }
      let key = try? format.parse(value, into: &buffer)
      guard key.map({ buffer[..<$0].elementsEqual(entry.key) }) != true else { return }
      throw cannotKeep("the value of \(printable(entry.key)) does not have its key in \(fieldNames)")
    }
  }

  /// Without keys, a changed value looks like a deleted line. Only a file that an earlier pull wrote may lose most of them.
  private func checkKeyless(_ fetched: SortedEntries) throws {
    try checkLoss(of: old.lines - fetched.tree.count, among: old.lines)
    if wasPulled() { return }
    var removals = RunSorter(SortBounds())
    removals.directory = fetched.directory
    try fetched.visitAll { entry throws(FileError) in
      guard let value = entry.value else { return }
      let key = ValuesFormat.StandIn.keyless.key(of: LineFormat.withoutCarriageReturn(value))
      try removals.add(key, nil, sequence: 1)
    }
    try removals.spill()
    let lost = try SortedEntries(merging: [old.entries.asRun] + removals.runs, in: fetched.directory)
    try checkLoss(of: lost.tree.count, among: old.entries.tree.count)
  }

  /// An unrelated file can have the same keys and fields. Only a file that an earlier pull wrote may lose most of its records.
  private func checkChangedRecords(_ fetched: SortedEntries, besides deleted: Int) throws {
    var ours = RecordCursor(entries: old.entries)
    var theirs = RecordCursor(entries: fetched)
    var lost = deleted
    while let pair = try ours.merge(&theirs) {
      if pair.left != nil, pair.right != nil, pair.differs { lost += 1 }
    }
    do { try checkLoss(of: lost, among: old.lines) } catch {
      guard !wasPulled() else { return }
      throw SyncLocalError(
        .tooManyDeletions(count: lost, of: old.lines),
        "\(path) may be unrelated: no pull of \(format.keyspace) wrote it as it is, and it would lose \(lost) of its "
          + "\(old.lines) records; nothing has been changed")
    }
  }

  /// Reads the entire file.
  private func wasPulled() -> Bool {
    (try? EntryFile.open(path)).map { ValuesMark.isPresent(on: $0, for: format.keyspace) } ?? false
  }

  /// Serial numbers are common keys, so unrelated files often share them. The file counts as unrelated if, among the first
  /// keys that both sides have, most records would lose most of their fields.
  private func holdsOtherRecords(than fetched: SortedEntries) throws -> Bool {
    var ours = RecordCursor(entries: old.entries)
    var theirs = RecordCursor(entries: fetched)
    var shared = 0
    var unrelated = 0
    while shared < ValuesFormat.sampledEntries, let pair = try ours.merge(&theirs) {
      guard pair.left != nil, pair.right != nil else { continue }
      shared += 1
      guard pair.differs else { continue }
      let before = try otherFields(of: pair.key, in: old.entries)
      let lost = before.subtracting(try otherFields(of: pair.key, in: fetched))
      if 2 * lost.count > before.count { unrelated += 1 }
    }
    return 2 * unrelated > shared
  }

  private func otherFields(of key: [UInt8], in entries: SortedEntries) throws -> Set<[UInt8]> {
    var names: Set<[UInt8]> = []
    try entries.readValues(of: [key]) { _, value in
      names = value.withUnsafeBytes { RecordLine.fieldNames(in: $0) }
    }
    return names.subtracting(format.keyFields)
  }

  private func count(_ kind: ValuesFormat.StandIn) throws(FileError) -> Int {
    var count = 0
    try old.entries.visitAll { entry throws(FileError) in
      if entry.key.starts(with: kind.rawValue.utf8) { count += 1 }
    }
    return count
  }

  private func checkLoss(of lines: Int, among total: Int) throws(SyncLocalError) {
    if rules.follows, total == 1 { return }
    try DeletionGuard.check(lines, of: total, .lines)
  }

  private func cannotKeep(_ cause: String, remedy: String = "pull to another path") -> FileError {
    FileError(
      .refused, path: path,
      "\(cause), so --no-delete and --exclude cannot tell which lines to keep; \(remedy)")
  }
}

/// An extended attribute that says that a file holds exactly what `pull --values` wrote from a keyspace. Failures are
/// ignored: a file without the mark is only guarded more strictly.
enum ValuesMark {
  private static let name = "user.streamdiff.values"

  static func set(on file: OpenFile, for keyspace: KeyspaceName) {
    guard let digest = digest(of: file, keyspace) else { return }
    withExtendedLifetime(file) { _ = fsetxattr(file.descriptor, name, digest, digest.count, 0) }
  }

  static func isPresent(on file: OpenFile, for keyspace: KeyspaceName) -> Bool {
    var mark = [UInt8](repeating: 0, count: 64)
    let count = mark.withUnsafeMutableBytes { fgetxattr(file.descriptor, name, $0.baseAddress, $0.count) }
    return count > 0 && Array(mark[..<count]) == digest(of: file, keyspace)
  }

  /// The SHA-256 of the keyspace's name and the content, in hexadecimal.
  private static func digest(of file: OpenFile, _ keyspace: KeyspaceName) -> [UInt8]? {
    var hash = SHA256()
    hash.update(Array("\(keyspace)\n".utf8))
    let block = UnsafeMutableRawBufferPointer.allocate(byteCount: 1 << 20, alignment: 16)
    defer { block.deallocate() }
    var offset: UInt64 = 0
    while let count = try? file.read(into: block, at: offset, path: "") {
      let bytes = UnsafeRawBufferPointer(rebasing: block[..<count])
      hash.update(bytes.bytes)
      if count < block.count { return Array(hash.finish().description.utf8) }
      offset += UInt64(count)
    }
    return nil
  }
}
