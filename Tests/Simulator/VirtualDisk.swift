import StreamDiffCore
public import StreamDiffStorage
import Synchronization

/// A call of `FileSystem` or of the state's engine that a test can count, fail or suppress.
public enum DiskCall: Hashable, Sendable {
  case sync(SyncPoint)
  case change(ChangePoint)

  /// The name in error messages.
  public var name: String {
    switch self {
    case .sync(let point): "sync (\(point.rawValue))"
    case .change(let point): point.rawValue
    }
  }
}

/// A call that a test made fail.
public struct FailedCall: Hashable, Sendable, CustomStringConvertible {
  public let call: DiskCall
  public let path: String
  public var description: String { "\(call.name) of \(path)" }
}

/// A disk that loses unsynced data. Unsynced writes survive a loss of power at random, in units of 512 bytes. Unsynced
/// creations, renames and removals in a directory survive up to a random one. A failed sync loses the data for good, as
/// with the kernel: a later successful sync does not write it. The process can die in every changing call and tear it.
///
/// The object holds everything that outlives a process: files, directories and the state's tables.
public final class VirtualDisk: FileSystem {
  struct State {
    var root = VirtualDirectory()
    var random: SeededRandom
    var capacity = UInt64.max
    /// Changing calls before the process dies.
    var callsLeft = Int.max
    var isDead = false
    /// Rises with each restart: calls of older handles fail.
    var life = 0
    var ignored: Set<SyncPoint> = []
    var failing: [DiskCall: StorageError.Code] = [:]
    var failed: [FailedCall] = []
    /// Suffixes of keys whose records in the state are damaged.
    var damaged: [[UInt8]] = []
    /// The directory in which reads of packs fail.
    var unreadable: String?
    var locks: Set<String> = []
    var calls: [DiskCall] = []
    /// Largest number of bytes that one sync of each point had to write.
    var largestSync: [SyncPoint: Int] = [:]
    var digest = RunDigest()
    /// `nil` if calls take no time.
    var time: DiskTime?
    /// `nil` unless a test asks what was synced.
    var log: SyncedLog?
  }

  private struct Shared: @unchecked Sendable {  // nodes are reached through the mutex alone
    var state: State
  }

  private let shared: Mutex<Shared>

  public init(seed: UInt64 = 0) {
    shared = Mutex(Shared(state: State(random: SeededRandom(seed: seed))))
  }

  private init(_ shared: Shared) { self.shared = Mutex(shared) }

  func withState<R: Sendable>(
    _ body: (inout State) throws(StorageError) -> R
  ) throws(StorageError) -> R {
    try shared.withLock { (shared) throws(StorageError) in try body(&shared.state) }
  }

  func with<R: Sendable>(_ body: (inout State) -> R) -> R { shared.withLock { body(&$0.state) } }
}

// MARK: Faults

extension VirtualDisk {
  /// Changing calls of the process so far, in order.
  public var calls: [DiskCall] { with { $0.calls } }
  public var syncs: [SyncPoint] {
    calls.compactMap { if case .sync(let point) = $0 { point } else { nil } }
  }
  public var isDead: Bool { with { $0.isDead } }
  /// Sets the size of the disk. If more is used already, nothing can grow.
  public func setCapacity(_ bytes: UInt64) { with { $0.capacity = bytes } }
  /// Others fill the disk, up to so many bytes.
  public func fill(leaving bytes: Int) { with { $0.capacity = $0.root.bytes + UInt64(bytes) } }
  /// Largest number of bytes that one sync of `point` had to write.
  public func largestSync(of point: SyncPoint) -> Int { with { $0.largestSync[point] ?? 0 } }

  /// Lets `count` changing calls succeed; the process dies in the next one.
  public func die(after count: Int) { with { $0.callsLeft = count } }

  /// Makes the call report success without an effect.
  public func ignore(_ point: SyncPoint?) { with { $0.ignored = point.map { [$0] } ?? [] } }

  /// Makes the next such call fail, and only that one.
  public func fail(_ call: DiskCall, with code: StorageError.Code = .io) { with { $0.failing[call] = code } }
  /// Makes reads of the state fail at keys with this suffix, until `repair`.
  public func damage(keysEndingWith end: String) { with { $0.damaged.append(Array(end.utf8)) } }
  public func repair() { with { $0.damaged = [] } }

  /// Makes reads of the packs in a directory fail as a bad sector does; `nil` ends that.
  package func failReadsOfPacks(in directory: String?) { with { $0.unreadable = directory } }

  /// Ends all faults that a test has planned.
  func heal() {
    with { state in
      (state.failing, state.callsLeft, state.capacity) = ([:], .max, .max)
      state.time?.delays = [:]
    }
  }
  /// Whether no injected failure is left.
  public var isHealed: Bool { with { $0.failing.isEmpty } }
  /// Calls of this process that failed by injection.
  public var failed: [FailedCall] { with { $0.failed } }

  /// Simulates a killed process: its writes stay, and the memory of the state's engine is lost.
  public func kill() { with { $0.restart() } }

  /// Simulates a loss of power.
  public func losePower() {
    with { state in
      var random = state.random
      state.root.losePower(using: &random)
      state.random = random
      state.restart()
    }
  }

  /// A disk with the same content, synced or not.
  public func copy() -> VirtualDisk {
    VirtualDisk(
      with { state in
        var copy = State(random: state.random)
        copy.root = state.root.copy()
        copy.log = state.log
        return Shared(state: copy)
      })
  }

  /// Full paths of the files in a directory, sorted.
  public func files(in directory: String) -> [String] {
    with { state in
      let found = state.directory(directory)?.entries.all ?? []
      return found.compactMap { name, entry in
        if case .file = entry { directory + "/" + name } else { nil }
      }
    }
  }

  /// Changes the bytes of a file, durably and without a counted call.
  public func mutate(_ path: String, _ change: (inout [UInt8]) -> Void) {
    nonisolated(unsafe) let change = change
    with { $0.file(path)?.mutate(change) }
  }

  public func contents(_ path: String) -> [UInt8] { with { $0.file(path)?.current ?? [] } }

  /// Removes a file, durably and without a counted call.
  public func erase(_ path: String) { with { $0.plant(path, nil) } }
  /// Creates a file, durably and without a counted call.
  public func plant(_ path: String, _ bytes: [UInt8]) { with { $0.plant(path, bytes) } }

  /// What the state's engine keeps in `directory`; `nil` if there was none.
  func image(in directory: String) -> EngineImage? { with { $0.directory(directory)?.image } }

  /// Puts a state into a new directory, durably and without a counted call.
  func plantState(_ image: EngineImage, in path: String) {
    with { state in
      let home = VirtualDirectory()
      home.image = image
      state.directory(path.parentPath)?.plant(.directory(home), for: path.lastName)
      state.plant(path + "/CURRENT", [1])
    }
  }

  /// From now on the disk knows which entries of its log were synced.
  func watchLog() { with { $0.log = SyncedLog() } }

  /// Whether a sync has covered this entry. Needs `watchLog`.
  func hasSynced(_ payload: [UInt8], at index: LogIndex) -> Bool {
    with { $0.log?.holds(payload, at: index) ?? false }
  }

  /// The state's engine in `directory`, which exists.
  public func engine(_ directory: String) throws(StorageError) -> MemoryEngine {
    let image = try withState { state throws(StorageError) in
      guard let home = state.directory(directory) else {
        throw StorageError(.notFound, path: directory, "open")
      }
      if home.image == nil {
        home.image = EngineImage()
        // RocksDB creates and syncs this file too: it shows that there is a state.
        state.plant(directory + "/CURRENT", [1])
      }
      return home.image!
    }
    var faults = EngineFaults()
    faults.onWrite = { [self] point throws(StorageError) in
      try self.call(.change(point), directory) { _ in }
    }
    faults.onFlush = { [self] point throws(StorageError) in try self.sync(point, directory) { _ in } }
    faults.onRead = { [self] key throws(StorageError) in
      let isDamaged = with { state in
        state.time?.spendOnRead()
        return state.damaged.contains { key.count >= $0.count && key.suffix($0.count).elementsEqual($0) }
      }
      if isDamaged {
        throw StorageError(.damaged, path: directory + "/000007.sst", offset: 4096, "a test says so")
      }
    }
    faults.flushes = { [self] point in !with { $0.ignored.contains(point) } }
    return try MemoryEngine(directory, opening: image, faults: faults)
  }
}

// MARK: FileSystem

extension VirtualDisk {
  public func open(_ path: String, _ mode: FileMode) throws(StorageError) -> any File {
    let opened: (node: Shareable<VirtualFile>, life: Int)
    switch mode {
    case .read, .write:
      opened = try withState { state throws(StorageError) in
        guard let found = state.file(path) else { throw StorageError(.notFound, path: path, "open") }
        return (Shareable(found), state.life)
      }
    case .replace(let point):
      opened = try call(.change(point), path) { state throws(StorageError) in
        if let found = state.file(path) {
          found.truncate()
          return (Shareable(found), state.life)
        }
        let node = VirtualFile()
        try state.parent(of: path).set(.file(node), for: path.lastName)
        return (Shareable(node), state.life)
      }
    }
    return OpenVirtualFile(path, opened.node, life: opened.life, on: self)
  }

  public func makeDirectory(_ path: String) throws(StorageError) {
    try withState { state throws(StorageError) in
      guard !state.isDead else { throw VirtualDisk.died(path) }
      guard state.directory(path) == nil else { return }
      try state.parent(of: path).set(.directory(VirtualDirectory()), for: path.lastName)
    }
  }

  public func list(_ directory: String) throws(StorageError) -> [String] {
    try withState { state throws(StorageError) in
      guard let found = state.directory(directory) else {
        throw StorageError(.notFound, path: directory, "list")
      }
      return found.entries.all.map(\.name)
    }
  }

  public func rename(_ old: String, to new: String, _ point: ChangePoint) throws(StorageError) {
    try call(.change(point), old) { state throws(StorageError) in
      let directory = try state.parent(of: old)
      guard try directory === state.parent(of: new) else {
        preconditionFailure("renames across directories are not simulated")
      }
      guard let entry = directory.entries[old.lastName] else {
        throw StorageError(.notFound, path: old, "rename")
      }
      directory.rename(entry, from: old.lastName, to: new.lastName)
    }
  }

  public func link(_ path: String, to new: String, _ point: ChangePoint) throws(StorageError) {
    try call(.change(point), path) { state throws(StorageError) in
      guard let file = state.file(path) else { throw StorageError(.notFound, path: path, "link") }
      try state.parent(of: new).set(.file(file), for: new.lastName)
    }
  }

  public func remove(_ path: String, _ point: ChangePoint) throws(StorageError) {
    try call(.change(point), path) { state throws(StorageError) in
      guard state.file(path) != nil else { throw StorageError(.notFound, path: path, "remove") }
      try state.parent(of: path).set(nil, for: path.lastName)
    }
  }

  public func syncDirectory(_ path: String, _ point: SyncPoint) throws(StorageError) {
    try sync(point, path) { state throws(StorageError) in
      guard let directory = state.directory(path) else {
        throw StorageError(.notFound, path: path, "open directory")
      }
      directory.sync()
    }
  }

  public func lock(_ path: String) throws(StorageError) -> any FileLock {
    let life = try withState { state throws(StorageError) in
      guard !state.isDead else { throw VirtualDisk.died(path) }
      guard state.locks.insert(path).inserted else {
        throw StorageError(.locked, path: path, "another process uses this directory; stop it first")
      }
      if state.file(path) == nil {
        try state.parent(of: path).set(.file(VirtualFile()), for: path.lastName)
      }
      return state.life
    }
    return Lock(path, life: life, on: self)
  }

  public func space(at path: String) throws(StorageError) -> DiskSpace {
    try withState { state throws(StorageError) in
      DiskSpace(total: state.capacity, available: state.capacity - min(state.capacity, state.root.bytes))
    }
  }

  private final class Lock: FileLock {
    private let path: String
    private let life: Int
    private let disk: VirtualDisk

    init(_ path: String, life: Int, on disk: VirtualDisk) {
      (self.path, self.life, self.disk) = (path, life, disk)
    }

    deinit { disk.with { if $0.life == life { $0.locks.remove(path) } } }
  }

  static func died(_ path: String) -> StorageError { StorageError(.io, path: path, "the process has died") }

  /// A call that changes something: counted, then failed or carried out.
  @discardableResult
  func call<R: Sendable>(
    _ call: DiskCall, _ path: String, life: Int? = nil,
    atDeath: (inout State) -> Void = { _ in }, atFailure: (inout State) -> Void = { _ in },
    _ body: (inout State) throws(StorageError) -> R
  ) throws(StorageError) -> R {
    try withState { state throws(StorageError) in
      guard !state.isDead, life ?? state.life == state.life else { throw Self.died(path) }
      state.digest.fold(call)
      state.digest.fold(path)
      let returns = state.time?.spend(on: call) ?? true
      if let time = state.time { state.digest.fold(time.clock.now) }
      guard state.callsLeft > 0, returns else {
        state.isDead = true
        atDeath(&state)
        throw Self.died(path)
      }
      state.callsLeft -= 1
      state.calls.append(call)
      if let code = state.failing.removeValue(forKey: call) {
        state.failed.append(FailedCall(call: call, path: path))
        atFailure(&state)
        let text = code == .noSpace ? "No space left on device" : "Input/output error"
        throw StorageError(code, path: path, "\(call.name): \(text)")
      }
      return try body(&state)
    }
  }

  /// A call that makes something durable, unless a test suppresses it.
  func sync(
    _ point: SyncPoint, _ path: String, life: Int? = nil, atFailure: (inout State) -> Void = { _ in },
    _ body: (inout State) throws(StorageError) -> Void
  ) throws(StorageError) {
    try call(.sync(point), path, life: life, atFailure: atFailure) { state throws(StorageError) in
      if !state.ignored.contains(point) { try body(&state) }
    }
  }
}

extension VirtualDisk.State {
  fileprivate mutating func restart() {
    root.crash(using: &random)
    locks = []
    life += 1
    (callsLeft, isDead) = (.max, false)
    time?.death = nil
    log?.forget()
    calls = []
    failed = []
  }

  func directory(_ path: String) -> VirtualDirectory? {
    var current = root
    for part in path.parts where part != "." {
      guard case .directory(let next)? = current.entries[part] else { return nil }
      current = next
    }
    return current
  }

  func parent(of path: String) throws(StorageError) -> VirtualDirectory {
    guard let parent = directory(path.parentPath) else {
      throw StorageError(.notFound, path: path, "no directory above")
    }
    return parent
  }

  func file(_ path: String) -> VirtualFile? {
    guard case .file(let file)? = directory(path.parentPath)?.entries[path.lastName] else { return nil }
    return file
  }

  /// Creates a file, or removes it if `bytes` is `nil`, durably and without a counted call.
  func plant(_ path: String, _ bytes: [UInt8]?) {
    guard let directory = directory(path.parentPath) else { return }
    directory.plant(bytes.map { .file(VirtualFile(durable: $0)) }, for: path.lastName)
  }
}

extension String {
  /// Names contain no characters that take long to tell apart.
  fileprivate var parts: [String] { utf8.split(separator: UInt8(ascii: "/")).map { String(Substring($0)) } }
  fileprivate var lastName: String { parts.last ?? "" }
  fileprivate var parentPath: String { parts.dropLast().joined(separator: "/") }
}

/// Passes a node between threads. Its bytes are accessed only under the disk's mutex.
struct Shareable<Node: AnyObject>: @unchecked Sendable {
  let node: Node
  init(_ node: Node) { self.node = node }
}
