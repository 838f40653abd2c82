/// One thread's part of a scan. Small files wait until their pieces fill a batch. Not thread-safe.
struct ScanWorker: ~Copyable {
  /// An entry or the reason why it is missing, with the number that the caller gave it.
  typealias Outcome = (index: Int, entry: Result<DirectoryEntry, FileError>)

  /// Entries that end a batch, however few bytes they have.
  static let batchEntries = 512

  private var reader: FileReader
  private var hasher = PieceHasher()
  private var waiting: [(index: Int, entry: DirectoryEntry, pieces: Range<Int>)] = []
  private let report: ([Outcome]) -> Void

  init(_ tree: RootedDirectory, written: WrittenFiles, report: @escaping ([Outcome]) -> Void) {
    reader = FileReader(tree, written: written)
    self.report = report
  }

  /// - Throws: only errors that concern more than this entry. The others are reported.
  mutating func scan(_ found: FoundEntry, index: Int) throws(FileError) {
    let opened: OpenedEntry
    do { opened = try reader.open(found) } catch { return try fail(index, error) }
    guard opened.bytes <= PieceHasher.capacity else { return try scan(LargeFile(found), index: index) }
    if opened.bytes > hasher.room || waiting.count == Self.batchEntries { flush() }
    let first = hasher.count
    do throws(FileError) {
      try hasher.add(opened, from: reader)
      waiting.append((index, opened.entry, first..<hasher.count))
    } catch {
      try fail(index, error)
    }
  }

  /// Works on a file until all its blocks are taken, by this thread or by others.
  mutating func scan(_ file: LargeFile, index: Int) throws(FileError) {
    flush()
    do throws(FileError) {
      if let entry = try file.scan(with: &reader, &hasher) { report([(index, .success(entry))]) }
    } catch {
      try fail(index, error)
    }
  }

  /// Reports the entries that wait.
  mutating func flush() {
    guard !waiting.isEmpty else { return }
    let pieces = hasher.finish()
    var outcomes: [Outcome] = []
    for (index, entry, range) in exchange(&waiting, with: []) {
      do throws(FileError) {
        let complete = try reader.complete(entry, with: Array(pieces[range]))
        outcomes.append((index, .success(complete)))
      } catch {
        outcomes.append((index, .failure(error)))
      }
    }
    report(outcomes)
  }

  private func fail(_ index: Int, _ error: FileError) throws(FileError) {
    guard error.concernsOneSource else { throw error }
    report([(index, .failure(error))])
  }
}
