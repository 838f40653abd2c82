import StreamDiffCore
import Synchronization

/// The packs in the directory of a log or a state: `000001.pack` and so on, which hold nothing but pieces.
///
/// A snapshot or a copy shares packs by hard links. Each directory therefore decides alone when it needs a pack no more.
final class PackFiles: Sendable {
  static let suffix: String = ".pack"

  /// The bytes that `copy` holds in memory.
  private static let copyBytes: Int = 8 << 20

  struct Damage: Sendable {
    var error: StorageError
    /// The key of a digest record whose piece could not be read from the pack.
    var witness: [UInt8]?
  }

  private struct State {
    /// Empty in a state that is only read.
    var sizes: [UInt32: UInt64] = [:]
    var lastNumber: UInt32 = 0
    /// The least recently used first.
    var opened: [(pack: UInt32, file: any File)] = []
    var damage: [UInt32: Damage] = [:]
  }

  let directory: String
  let fileSystem: any FileSystem
  private let descriptors: Int
  private let state: Mutex<State>

  /// - Parameter descriptors: how many packs stay open for reads.
  init(in directory: String, on fileSystem: any FileSystem, isWritable: Bool, descriptors: Int)
    throws(StorageError)
  {
    self.directory = directory
    self.fileSystem = fileSystem
    self.descriptors = descriptors
    var found: State = State()
    for name in isWritable ? try fileSystem.list(directory) : [] {
      guard let pack = UInt32(name.dropLast(Self.suffix.count)), name == Self.name(of: pack) else { continue }
      // A pack that cannot be opened counts as damaged once a record names it.
      found.sizes[pack] = (try? fileSystem.open(directory + "/" + name, .read).size()) ?? 0
      found.lastNumber = max(found.lastNumber, pack)
    }
    state = Mutex(found)
  }

  static func name(of pack: UInt32) -> String {
    let digits: String = String(pack)
    return String(repeating: "0", count: max(0, 6 - digits.count)) + digits + suffix
  }

  func path(of pack: UInt32) -> String { directory + "/" + Self.name(of: pack) }

  var sizes: [UInt32: UInt64] { state.withLock { $0.sizes } }

  func contains(_ pack: UInt32) -> Bool { state.withLock { $0.sizes[pack] != nil } }

  /// No record names a pack with a higher number.
  var lastNumber: UInt32 { state.withLock { $0.lastNumber } }

  /// Keeps new packs from taking numbers that records may name.
  func reserve(through pack: UInt32) { state.withLock { $0.lastNumber = max($0.lastNumber, pack) } }

  // MARK: Damage

  /// The packs in which a read has failed, until they are removed or found intact.
  var damage: [UInt32: Damage] { state.withLock { $0.damage } }

  func isDamaged(_ pack: UInt32) -> Bool { state.withLock { $0.damage[pack] != nil } }

  func noteDamage(in pack: UInt32, at offset: UInt64? = nil, _ detail: String) -> StorageError {
    let error: StorageError = StorageError(.damaged, path: path(of: pack), offset: offset, detail)
    state.withLock { state in
      if state.damage[pack] == nil { state.damage[pack] = Damage(error: error) }
      // The next read finds an intact file that has replaced this one.
      state.opened.removeAll { $0.pack == pack }
    }
    return error
  }

  func setDamage(_ damage: Damage?, of pack: UInt32) { state.withLock { $0.damage[pack] = damage } }

  // MARK: Reading

  func read(_ pack: UInt32, at offset: UInt64, into buffer: UnsafeMutableRawBufferPointer)
    throws(StorageError)
  {
    let count: Int
    do throws(StorageError) {
      count = try file(pack).read(into: buffer, at: offset)
    } catch  where error.code == .notFound {
      throw noteDamage(in: pack, "this file is missing: put it back")
    } catch  where error.code == .damaged {
      throw noteDamage(in: pack, at: error.offset, error.detail)
    }
    guard count == buffer.count else { throw noteDamage(in: pack, "this file is too short: put it back") }
  }

  private func file(_ pack: UInt32) throws(StorageError) -> any File {
    let known: (any File)? = state.withLock { state in
      guard let index = state.opened.lastIndex(where: { $0.pack == pack }) else { return nil }
      state.opened.append(state.opened.remove(at: index))
      return state.opened.last?.file
    }
    if let known { return known }
    let file: any File = try fileSystem.open(path(of: pack), .read)
    state.withLock { state in
      state.opened.append((pack, file))
      if state.opened.count > descriptors { state.opened.removeFirst() }
    }
    return file
  }

  // MARK: Changes

  /// Makes an empty pack with a durable name.
  func create() throws(StorageError) -> UInt32 {
    try add(create)
  }

  private func create(_ path: String) throws(StorageError) {
    _ = try fileSystem.open(path, .replace(.packCreate))
  }

  /// Writes to a pack, and syncs it unless `shared` does that later.
  func write(_ parts: [UnsafeRawBufferPointer], at offset: UInt64, to path: String, shared: SharedSync? = nil)
    throws(StorageError)
  {
    // The kernel reports a failed write once for each descriptor, so only appends that share a sync may share one.
    let sync: SharedSync = shared ?? SharedSync()
    try sync.file(at: path, on: fileSystem).write(gathering: parts, at: offset, .packWrite)
    if shared == nil { try sync.sync() }
  }

  /// Like `share`, for a directory that takes no link.
  func copy(_ pack: UInt32, to directory: String) throws(StorageError) {
    let source = try fileSystem.open(path(of: pack), .read)
    let target = directory + "/" + Self.name(of: pack)
    let size = try source.size()
    try create(target)
    for offset in stride(from: 0, to: size, by: Self.copyBytes) {
      var bytes = [UInt8](repeating: 0, count: min(Self.copyBytes, Int(size - offset)))
      let count = try bytes.withMutableBytes { (buffer) throws(StorageError) in
        try source.read(into: buffer, at: offset)
      }
      guard count == bytes.count else { throw noteDamage(in: pack, "this file is too short: put it back") }
      try bytes.withBytes { (bytes) throws(StorageError) in try write([bytes], at: offset, to: target) }
    }
  }

  /// Gives a pack of another directory a durable name in this one.
  func link(_ other: String) throws(StorageError) -> UInt32 {
    try add { (path) throws(StorageError) in try link(other, to: path) }
  }

  /// Gives a pack the same name in another directory. Durable after `syncNames`.
  func share(_ pack: UInt32, with directory: String) throws(StorageError) {
    try link(path(of: pack), to: directory + "/" + Self.name(of: pack))
  }

  private func link(_ path: String, to new: String) throws(StorageError) {
    try fileSystem.link(path, to: new, .packLink)
  }

  /// The number is above all others, so no file that another directory shares is ever truncated.
  private func add(_ make: (_ path: String) throws(StorageError) -> Void) throws(StorageError) -> UInt32 {
    let pack: UInt32? = state.withLock { state in
      guard state.lastNumber < .max else { return nil }
      state.lastNumber += 1
      return state.lastNumber
    }
    guard let pack else { throw StorageError(.tooLarge, path: directory, "no number is left for a pack") }
    try make(path(of: pack))
    state.withLock { $0.sizes[pack] = 0 }
    try syncNames(in: directory)
    return pack
  }

  func grow(_ pack: UInt32, to bytes: UInt64) {
    state.withLock { $0.sizes[pack] = $0.sizes[pack].map { max($0, bytes) } }
  }

  /// Takes note of what another directory's writer has appended, and of a file that has appeared.
  /// - Returns: its size; `nil` if it cannot be opened.
  @discardableResult
  func measure(_ pack: UInt32) -> UInt64? {
    guard let bytes = try? fileSystem.open(path(of: pack), .read).size() else { return nil }
    state.withLock { $0.sizes[pack] = max($0.sizes[pack] ?? 0, bytes) }
    return bytes
  }

  /// Makes the names of the packs in a directory durable.
  func syncNames(in directory: String) throws(StorageError) {
    try fileSystem.syncDirectory(directory, .packName)
  }

  /// A pack that returns after a power cut is only garbage, so nothing is synced.
  func remove(_ pack: UInt32) throws(StorageError) {
    do throws(StorageError) {
      try fileSystem.remove(path(of: pack), .packRemove)
    } catch  where error.code == .notFound {}
    state.withLock { state in
      state.sizes[pack] = nil
      state.damage[pack] = nil
      state.opened.removeAll { $0.pack == pack }
    }
  }
}
