/// The pieces that each file of a directory gains and loses in one round. A piece that one path loses and another gains
/// was moved, and the other lost pieces are the bases of deltas.
package struct ChangedFiles: Sendable {
  struct File: Sendable {
    let path: [UInt8]
    var isDeleted = false
    /// Sorted.
    var added: [ContentID] = []
    /// Sorted.
    var dropped: [ContentID] = []
    /// The lengths of both lists before any sampling.
    var counts = (added: 0, dropped: 0)
    /// The size of the new record.
    var recordBytes = 0
    /// Whether the receiver still has the old content of all earlier files when this one arrives.
    var seesEarlierFiles = true

    var name: ArraySlice<UInt8> { BytePath(path).name }
    var directory: ArraySlice<UInt8> { path[..<name.startIndex] }
    var nameExtension: ArraySlice<UInt8> { path[(name.lastIndex(of: UInt8(ascii: ".")) ?? path.count)...] }

    /// A high estimate of the new size, from the number of pieces or pages in the record.
    var estimatedBytes: Int {
      recordBytes / ContentID.itemBytes * (added.first?.isPiece == false ? 8 << 20 : 12 << 10)
    }
  }

  /// Beyond this many dropped pieces, `owners` has only every `samplingInterval`th piece of a file.
  private static let fullyIndexedPieces = 64 << 10
  private static let samplingInterval = 16
  private static let bytesPerID = 12
  /// Other files from which one file may copy.
  private static let maximumSources = 8
  /// The changed files on each side of a new one, in key order, among which a similar file is sought.
  private static let neighbors = 32

  /// In key order.
  private var files: [File] = []
  /// For a dropped piece, the index of a file that drops it.
  private var owners: [ContentID: Int] = [:]
  private var deletedByName: [ArraySlice<UInt8>: Int] = [:]
  /// The differing prefixes of the last rename that was found. The next file probably moved the same way.
  private var lastMove: (from: [UInt8], to: [UInt8])?
  private var room: Int
  private let sampledBeyond: Int
  /// How much more the receiver takes before it replaces the first file.
  private var buffered: (files: Int, bytes: Int)
  /// Whether operations are still recorded. Later files are sent without deltas.
  package private(set) var isOpen = true

  /// - Parameters:
  ///   - memory: the limit in bytes.
  ///   - buffered: how many files and bytes the receiver takes before old content may be gone.
  ///   - sampledBeyond: a file that gains or loses more pieces keeps only the lowest IDs, a sixteenth of this number. Such a
  ///     sample suffices for `origins`, but not for deltas.
  package init(memory: Int, buffered: (files: Int, bytes: Int) = (.max, .max), sampledBeyond: Int = .max) {
    self.sampledBeyond = sampledBeyond
    room = memory
    self.buffered = buffered
  }

  /// - Parameter operations: the next ones of the comparison, in key order.
  package mutating func add(_ operations: [PlannedOperation]) {
    for operation in operations where isOpen {
      add(operation)
      if room < 0 { close() }
    }
  }

  /// Stops recording before the end of the comparison.
  package mutating func close() {
    // The last file may be incomplete.
    if exchange(&isOpen, with: false) { _ = files.popLast() }
  }

  private mutating func add(_ operation: PlannedOperation) {
    let path = ContentID.path(of: operation.key)
    if files.last?.path[...] != path {
      if let previous = files.last, previous.recordBytes > 0 {
        buffered.files -= 1
        buffered.bytes -= previous.estimatedBytes
      }
      files.append(File(path: Array(path), seesEarlierFiles: buffered.files > 0 && buffered.bytes > 0))
      room -= 256 + path.count
    }
    let last = files.count - 1
    room -= Self.bytesPerID
    switch (operation.change, ContentID(key: operation.key)) {
    case (.put, let id?): gain(id, in: last)
    case (.put(let valueBytes), nil): files[last].recordBytes = valueBytes
    case (.delete, let id?): drop(id, from: last)
    case (.delete, nil):
      files[last].isDeleted = true
      deletedByName[files[last].name] = last
    }
  }

  private mutating func gain(_ id: ContentID, in file: Int) {
    files[file].counts.added += 1
    files[file].added.append(id)
    guard files[file].counts.added > sampledBeyond else { return }
    room += Self.bytesPerID * files[file].added.cut(to: sampledBeyond / Self.samplingInterval).count
  }

  private mutating func drop(_ id: ContentID, from file: Int) {
    let isIndexed =
      owners.count < Self.fullyIndexedPieces
      || files[file].dropped.count.isMultiple(of: Self.samplingInterval)
    files[file].counts.dropped += 1
    files[file].dropped.append(id)
    guard files[file].counts.dropped > sampledBeyond else {
      if isIndexed { owners[id] = file }
      return
    }
    let removed = files[file].dropped.cut(to: sampledBeyond / Self.samplingInterval)
    room += Self.bytesPerID * removed.count
    for id in removed where owners[id] == file { owners[id] = nil }
  }

  /// Finds what the receiver has of the new file at `path`.
  /// - Returns: `nil` for a file that was not recorded.
  mutating func sources(of path: [UInt8]) -> FileSources? {
    guard let index = index(of: path) else { return nil }
    let file = files[index]
    var candidates: [Int: Int] = [:]
    for id in file.added {
      guard let owner = owners[id], owner < files.count else { continue }
      if files[owner].isDeleted || owner > index || file.seesEarlierFiles {
        candidates[owner, default: 0] += 1
      }
    }
    // `owners` knows one file for each piece, so its votes only preselect.
    let namesake = namesake(of: file)
    let voted = candidates.sorted { ($1.value, $0.key) < ($0.value, $1.key) }.map(\.key)
    let ranked = ([namesake].compactMap(\.self) + voted.filter { $0 != namesake }).prefix(Self.maximumSources)
      .map { other in (file: files[other], shared: file.added.count { files[other].dropped.has($0) }) }
      .sorted { $0.shared > $1.shared }
    var base = file
    if let best = ranked.first, file.dropped.isEmpty || 2 * best.shared > file.added.count {
      base = best.file
      if best.shared > 0, base.isDeleted { noteMove(from: base.path, to: path) }
    }
    return FileSources(file: file, others: ranked.filter { $0.shared > 0 }.map(\.file), base: base)
  }

  /// Guesses the old path of a new file from names alone: a small file shares no piece with its changed version.
  private func namesake(of file: File) -> Int? {
    guard file.dropped.isEmpty else { return nil }
    if let lastMove, file.path.starts(with: lastMove.to),
      let moved = index(of: lastMove.from + file.path.dropFirst(lastMove.to.count)), files[moved].isDeleted
    {
      return moved
    }
    return deletedByName[file.name].flatMap { $0 < files.count ? $0 : nil }
  }

  /// Guesses the old path of a new file that has a hash in its name, such as `app-9f8e.js`: a deleted file with the same
  /// directory and extension and with half to twice as many pieces. The most similar name wins, then the closest size.
  func similarDeletedFile(to path: [UInt8]) -> [UInt8]? {
    guard let index = index(of: path), files[index].dropped.isEmpty else { return nil }
    let file = files[index]
    let pieces = file.counts.added
    guard pieces > 0 else { return nil }
    func rank(_ other: File) -> (Int, Int) {
      (zip(other.name, file.name).prefix { $0 == $1 }.count, -abs(other.counts.dropped - pieces))
    }
    return files[max(0, index - Self.neighbors)..<min(files.count, index + Self.neighbors + 1)]
      .filter {
        $0.isDeleted && ((pieces + 1) / 2...2 * pieces).contains($0.counts.dropped)
          && $0.directory == file.directory && $0.nameExtension == file.nameExtension
      }
      .max { rank($0) < rank($1) }?.path
  }

  private mutating func noteMove(from old: [UInt8], to new: [UInt8]) {
    let common = zip(old.reversed(), new.reversed()).prefix { $0 == $1 }.count
    lastMove = (Array(old.dropLast(common)), Array(new.dropLast(common)))
  }

  private func index(of path: [UInt8]) -> Int? {
    let index = files.partitioningIndex { !KeyOrder.precedes($0.path, path) }
    return index < files.count && files[index].path == path ? index : nil
  }
}

/// Where a receiver has content of one new or changed file.
struct FileSources: Sendable {
  let file: ChangedFiles.File
  /// Files that drop pieces which this one gains.
  let others: [ChangedFiles.File]
  /// The previous version: the file itself, or the one that was renamed to it.
  let base: ChangedFiles.File

  /// The short key under which the receiver has a piece or page of the new file; `nil` if it has none.
  func shortKey(of id: ContentID) -> [UInt8]? {
    guard file.added.has(id) else { return id.shortKey(at: file.path) }
    return others.first { $0.dropped.has(id) }.map { id.shortKey(at: $0.path) }
  }

  /// The pieces of the previous version that the new one lacks.
  var baseSelectors: [UInt32] { base.dropped.filter { $0.isPiece && !file.added.has($0) }.map(\.selector) }

  /// The number of pieces that the receiver has nowhere.
  var newPieces: Int { file.added.count { id in id.isPiece && !others.contains { $0.dropped.has(id) } } }
}

extension [ContentID] {
  /// Keeps the first IDs, and frees the memory of a long remainder.
  /// - Returns: the remainder.
  fileprivate mutating func cut(to length: Int) -> [ContentID] {
    let removed = Array(self[length...])
    if removed.count > length { self = Array(self[..<length]) } else { removeLast(removed.count) }
    return removed
  }

  /// Searches a sorted array.
  fileprivate func has(_ id: ContentID) -> Bool {
    let index = partitioningIndex { $0 >= id }
    return index < count && self[index] == id
  }
}
