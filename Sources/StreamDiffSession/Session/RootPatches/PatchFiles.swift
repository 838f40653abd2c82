import Glibc
package import StreamDiffCore
import Synchronization

/// The files of large patches, within a disk budget. Only saved ones have names, and outlast the process.
///
/// Together they take at most `limit`, and no more than the space that they leave free. The file that was used least
/// recently goes first, even if a receiver is still reading it. Expendable files take only the space that the others leave,
/// and go before them. Each read of a file that this process has written is checked against checksums in memory. Calls block.
///
/// A patch only saves time, so a member removes these files before it refuses any write.
package final class PatchFiles: Sendable {
  /// A patch does not fit the budget, or its file was removed to free disk space.
  package struct NoSpace: Error, CustomStringConvertible {
    package var description: String { "the patch does not fit the disk space for patches" }
  }

  /// A file does not hold what was written, and has been removed.
  package struct Damage: Error, CustomStringConvertible {
    package let description: String
  }

  private struct Entry {
    /// `nil` for a saved file that is opened for each read.
    var spill: SpillFile?
    var name: String?
    var bytes = 0
    var lastUse: UInt64 = 0
    var isExpendable: Bool = false

    /// The lowest is removed first.
    var rank: (Int, UInt64) { (isExpendable ? 0 : 1, lastUse) }

    func removeName() { if let name { unlink(PathText.cString(name)) } }

    func opened() throws -> SpillFile {
      if let spill { return spill }
      guard let name else { throw NoSpace() }
      return try PatchFiles.open(name, flags: O_RDONLY)
    }
  }

  private struct State {
    var entries: [UInt64: Entry] = [:]
    var clock: UInt64 = 0

    var bytes: Int { entries.values.reduce(0) { $0 + $1.bytes } }

    mutating func use(_ id: UInt64) -> Entry? {
      clock += 1
      entries[id]?.lastUse = clock
      return entries[id]
    }
  }

  /// Each open file takes a descriptor.
  private static let maximumFiles = 64

  private let directory: String?
  package let limit: Int
  private let freeBytes: @Sendable () -> Int
  private let onDamage: @Sendable (_ symptom: String) -> Void
  private let state = Mutex(State())

  /// - Parameters:
  ///   - directory: `nil` for `TMPDIR`.
  ///   - freeBytes: reads the free space that nothing else needs.
  ///   - onDamage: is called once for each file that is removed because it is damaged.
  package init(
    in directory: String?, limit: Int, freeBytes: @escaping @Sendable () -> Int,
    onDamage: @escaping @Sendable (_ symptom: String) -> Void = { _ in }
  ) {
    (self.directory, self.limit, self.freeBytes) = (directory, limit, freeBytes)
    self.onDamage = onDamage
  }

  /// Files in `TMPDIR`, which take at most half of its free space.
  package static func temporary(limit: Int = .max) -> PatchFiles {
    PatchFiles(in: nil, limit: limit) { (try? SpillFile().freeBytes).map { Int(clamping: $0) } ?? 0 }
  }

  package var bytes: Int { state.withLock { $0.bytes } }

  /// The bytes that all files may take now.
  package var budget: Int { min(limit, bytes / 2 + freeBytes() / 2) }

  /// The size that one file may reach now.
  fileprivate func budget(forExpendable isExpendable: Bool) -> Int {
    guard isExpendable else { return budget }
    return budget - state.withLock { $0.entries.values.reduce(0) { $0 + ($1.isExpendable ? 0 : $1.bytes) } }
  }

  /// Removes files until the rest fits the budget.
  package func trim() { shrink(to: budget) }

  package func removeAll() {
    for entry in state.withLock({ exchange(&$0.entries, with: [:]) }).values { entry.removeName() }
  }

  /// Releases all files. The saved ones stay on the disk.
  package func close() { extendLifetime(state.withLock { exchange(&$0.entries, with: [:]) }) }

  private func shrink(to bytes: Int) {
    // Files are closed outside the lock, since that takes time.
    let removed = state.withLock { state in
      var removed: [Entry?] = []
      while state.bytes > bytes, let oldest = state.entries.min(by: { $0.value.rank < $1.value.rank }) {
        removed.append(state.entries.removeValue(forKey: oldest.key))
      }
      let open = state.entries.filter { $0.value.spill != nil }.sorted { $0.value.rank < $1.value.rank }
      for (id, entry) in open.dropLast(Self.maximumFiles) {
        if entry.name == nil {
          removed.append(state.entries.removeValue(forKey: id))
        } else {
          state.entries[id]?.spill = nil
        }
      }
      return removed
    }
    for entry in removed { entry?.removeName() }
  }

  fileprivate func makeFile(isExpendable: Bool) throws -> File {
    add(Entry(spill: try SpillFile(in: directory), isExpendable: isExpendable))
  }

  private func add(_ entry: Entry) -> File {
    state.withLock { state in
      state.clock += 1
      state.entries[state.clock] = entry
      state.entries[state.clock]?.lastUse = state.clock
      return File(id: state.clock, owner: self)
    }
  }

  // MARK: Saved files

  /// Keeps a patch under a name on the same disk. If it has a file here already, it takes no further space.
  /// - Returns: the file, which stays for as long as the caller holds it, and after `close`.
  package func save(_ patch: RootPatch, as name: String) throws -> any RootPatchFile {
    if let file = patch.file as? File, file.link(as: name) { return file }
    guard patch.byteCount <= budget else { throw NoSpace() }
    let spill = try Self.open(name, flags: O_RDWR | O_CREAT | O_EXCL)
    let file = add(Entry(spill: spill, name: name))
    try patch.forEachPart(file.append)
    // A failure shows when the checksum is verified.
    _ = fdatasync(spill.file.descriptor)
    extendLifetime(spill)
    return file
  }

  /// Counts a file that an earlier process has saved. Its reads are not checked.
  package func adopt(_ name: String, byteCount: Int) -> any RootPatchFile {
    add(Entry(name: name, bytes: byteCount))
  }

  /// Removes a name from the disk. Those who hold an open file of that name can still read it.
  package func removeName(_ name: String) {
    state.withLock { state in
      guard let (id, entry) = state.entries.first(where: { $0.value.name == name }) else { return }
      if entry.spill == nil { state.entries[id] = nil } else { state.entries[id]?.name = nil }
    }
    unlink(PathText.cString(name))
  }

  private static func open(_ name: String, flags: Int32) throws -> SpillFile {
    guard let file = OpenFile.opening(name, flags | O_NOFOLLOW) else {
      throw FileError.system("open", path: name)
    }
    return SpillFile(file, path: name)
  }

  fileprivate final class File: RootPatchFile {
    /// The bytes that one checksum covers.
    private static let blockBytes: Int = 8 << 10

    private let id: UInt64
    private let owner: PatchFiles
    /// One for each block that `append` has written.
    private let checksums: Mutex<[CRC32C]> = Mutex([])

    init(id: UInt64, owner: PatchFiles) { (self.id, self.owner) = (id, owner) }

    deinit { remove() }

    var exists: Bool { owner.state.withLock { $0.entries[id] != nil } }

    func remove() { owner.state.withLock { $0.entries.removeValue(forKey: id) }?.removeName() }

    func discard(because symptom: String) {
      guard let entry = owner.state.withLock({ $0.entries.removeValue(forKey: id) }) else { return }
      entry.removeName()
      owner.onDamage("\(entry.name ?? "a file without a name"): \(symptom)")
    }

    /// - Returns: `false` unless the file was made with O_TMPFILE, and has never had a name.
    func link(as name: String) -> Bool {
      guard let entry = owner.state.withLock({ $0.use(id) }), entry.name == nil, let file = entry.spill?.file
      else { return false }
      defer { extendLifetime(file) }
      guard fdatasync(file.descriptor) == 0,
        linkat(
          AT_FDCWD, "/proc/self/fd/\(file.descriptor)", AT_FDCWD, PathText.cString(name), AT_SYMLINK_FOLLOW)
          == 0
      else { return false }
      let isCounted = owner.state.withLock { ($0.entries[id]?.name = name) != nil }
      if !isCounted { unlink(PathText.cString(name)) }
      return isCounted
    }

    func append(_ bytes: [UInt8]) throws {
      let budget = owner.budget(forExpendable: owner.state.withLock { $0.entries[id]?.isExpendable == true })
      let entry: Entry? = owner.state.withLock { state in
        guard let entry = state.use(id), entry.bytes + bytes.count <= budget else { return nil }
        state.entries[id]?.bytes += bytes.count
        return entry
      }
      guard let entry, let spill = entry.spill else { throw NoSpace() }
      owner.trim()
      try bytes.withUnsafeBytes {
        try spill.file.write($0, at: UInt64(entry.bytes), path: spill.path)
      }
      checksums.withLock { checksums in
        var done = 0
        while done < bytes.count {
          let filled = (entry.bytes + done) % Self.blockBytes
          let end = min(bytes.count, done + Self.blockBytes - filled)
          let begun: CRC32C = filled == 0 ? .empty : checksums.removeLast()
          checksums.append(begun.extended(over: bytes.span.extracting(done..<end).bytes))
          done = end
        }
      }
    }

    func read(_ range: Range<Int>) throws -> [UInt8] {
      try read(range, of: owner.state.withLock { $0.use(id) })
    }

    func inspect(_ range: Range<Int>) throws -> [UInt8] {
      try read(range, of: owner.state.withLock { $0.entries[id] })
    }

    private func read(_ range: Range<Int>, of entry: Entry?) throws -> [UInt8] {
      guard let entry else { throw NoSpace() }
      let spill = try entry.opened()
      let blocks =
        range.lowerBound / Self.blockBytes..<(range.upperBound + Self.blockBytes - 1) / Self.blockBytes
      let start = blocks.lowerBound * Self.blockBytes
      let end = min(entry.bytes, blocks.upperBound * Self.blockBytes)
      var bytes: [UInt8]
      do { bytes = try spill.bytes(in: start..<end) } catch {
        throw damage((error as? FileError)?.detail ?? "\(error)")
      }
      let expected: [CRC32C] = checksums.withLock { Array($0[blocks.clamped(to: $0.indices)]) }
      for (index, checksum) in expected.enumerated() {
        let block = index * Self.blockBytes..<min(bytes.count, (index + 1) * Self.blockBytes)
        let found = CRC32C(bytes.span.extracting(block).bytes)
        guard found == checksum else {
          throw damage("the checksum at offset \(start + block.lowerBound) is wrong")
        }
      }
      bytes.removeLast(end - range.upperBound)
      bytes.removeFirst(range.lowerBound - start)
      return bytes
    }

    private func damage(_ symptom: String) -> Damage {
      discard(because: symptom)
      return Damage(description: symptom)
    }
  }
}

/// Collects the bytes of one patch: in memory while they are few, and then in a file. Calls block.
package struct PatchSpool: Sendable {
  /// The usual size from which a patch is kept in a file.
  package static let memoryBytes = 4 << 20

  package private(set) var byteCount = 0
  private var checksum: CRC32C = .empty
  private let memoryBytes: Int
  private let files: PatchFiles?
  private var isExpendable: Bool = false
  private var parts: [[UInt8]] = []
  private var file: PatchFiles.File?

  /// - Parameter files: `nil` refuses more than `memoryBytes`.
  package init(memoryBytes: Int = Self.memoryBytes, files: PatchFiles?) {
    (self.memoryBytes, self.files) = (memoryBytes, files)
  }

  /// A spool for a patch that takes no space from the others, neither in memory nor on disk.
  package init(expendableIn files: PatchFiles) {
    self.init(memoryBytes: 0, files: files)
    isExpendable = true
  }

  /// The size of the largest patch that fits now.
  package var capacity: Int { max(memoryBytes, files?.budget(forExpendable: isExpendable) ?? 0) }

  /// - Throws: `PatchFiles.NoSpace` or `FileError`. The spool is then unusable.
  package mutating func append(_ bytes: [UInt8]) throws {
    byteCount += bytes.count
    checksum = checksum.extended(over: bytes)
    parts.append(bytes)
    guard byteCount > memoryBytes else { return }
    guard let file = try file ?? files?.makeFile(isExpendable: isExpendable) else {
      throw PatchFiles.NoSpace()
    }
    self.file = file
    for part in exchange(&parts, with: []) { try file.append(part) }
  }

  /// - Parameter header: the header with which the bytes start.
  package func finish(_ header: RootPatchHeader, sample: ChangeSample = ChangeSample()) -> RootPatch {
    if let file {
      return RootPatch(header: header, file: file, byteCount: byteCount, checksum: checksum, sample: sample)
    }
    // A growing array would have spare capacity, which a cache would not count.
    var bytes: [UInt8] = []
    bytes.reserveCapacity(byteCount)
    for part in parts { bytes += part }
    return RootPatch(header: header, bytes: bytes, sample: sample)
  }
}
