import Dispatch
import Glibc
import StreamDiffCore
import StreamDiffTransport

/// Collects the inotify events of a directory tree in a `ChangeBacklog`.
///
/// A scan watches each directory before it lists it, so every change is either seen or reported. Events only name the paths to
/// look at again: a stale or repeated one costs a `stat`. The watcher holds no directory open, so the tree can be unmounted.
final class DirectoryWatcher: Sendable {
  /// Which events matter.
  struct Filter: Sendable {
    var exclusions = Exclusions.none
    /// An archive has the times of directories, which change with their names.
    var isArchive = false
    /// A pull must know which directories hold something excluded.
    var tracksExcludedNames = false
    var singleFile: [UInt8]?
  }

  private struct State {
    var backlog = ChangeBacklog()
    var filter = Filter()
    var watches: [[UInt8]: Int32] = [:]
    /// A directory has several paths after a rename until the next scan, and with bind mounts.
    var paths: [Int32: [[UInt8]]] = [:]
    /// Why only the top directory is watched, if even that.
    var failure: String?
    var hasSharedFileSystem = false
    /// Unlike the backlog, they outlast scans.
    var writers: WriterTraces = WriterTraces()
    var lastEvent = Duration.zero
  }

  private static let mask = UInt32(
    IN_MODIFY | IN_CLOSE_WRITE | IN_ATTRIB | IN_CREATE | IN_DELETE | IN_MOVE | IN_DELETE_SELF | IN_MOVE_SELF
      | IN_ONLYDIR | IN_EXCL_UNLINK)
  private static let events: [(mask: Int32, event: ChangeBacklog.Event)] = [
    (IN_CREATE, .created), (IN_DELETE, .removed), (IN_MOVE, .renamed), (IN_MODIFY, .written),
    (IN_CLOSE_WRITE, .closed), (IN_ATTRIB, .touched),
  ]
  private static let bufferBytes = 64 << 10
  /// Ends a read of the queue while writers keep filling it. It exceeds the default of `max_queued_events` several times.
  private static let maximumReads = 256

  private let queue: Result<OpenFile, FileError>
  /// Only `deinit` uses it.
  private nonisolated(unsafe) var source: (any DispatchSourceRead)?
  private let state = AsyncCondition(State())
  private let start = ContinuousClock.now

  init() {
    let descriptor = inotify_init1(Int32(IN_NONBLOCK | IN_CLOEXEC))
    guard descriptor >= 0 else {
      let reason = errno == EMFILE ? Self.limit("instances") : "inotify: \(String(cString: strerror(errno)))"
      queue = .failure(FileError(.io, reason))
      return
    }
    let file = OpenFile(owning: descriptor)
    queue = .success(file)
    let source = DispatchSource.makeReadSource(fileDescriptor: descriptor)
    source.setEventHandler { [weak self] in self?.drain() }
    source.setCancelHandler { withExtendedLifetime(file) {} }
    self.source = source
    source.activate()
  }

  deinit { source?.cancel() }

  private static func limit(_ name: String) -> String {
    "the limit of inotify \(name) is reached (raise the sysctl fs.inotify.max_user_\(name))"
  }

  static func isShared(_ file: OpenFile) -> Bool {
    PathWatcher.isOnSharedFileSystem(file.descriptor)
  }

  private var now: Duration { start.duration(to: .now) }

  // MARK: Watches

  /// Why changes go unreported; `nil` if every directory is watched.
  var failure: String? {
    if case .failure(let error) = queue { error.detail } else { state.withLock { $0.failure } }
  }

  var hasSharedFileSystem: Bool { state.withLock { $0.hasSharedFileSystem } }

  /// Prepares for a scan of the whole tree.
  /// - Parameter retries: tries to watch all directories even if that has failed before.
  func beginFullScan(_ filter: Filter, retries: Bool) {
    state.withLock { state in
      state.filter = filter
      state.hasSharedFileSystem = false
      if retries { state.failure = nil }
    }
  }

  /// Watches a directory. One that cannot be opened or read is left to the scan, which reports it.
  /// - Returns: the watch descriptor. It tells a new directory from a removed one that had the same inode number.
  @discardableResult
  func watch(_ path: [UInt8], in tree: RootedDirectory) -> Int32? {
    guard case .success(let queue) = queue, path.isEmpty || failure == nil,
      let directory = try? tree.handle(path)
    else { return nil }
    defer { withExtendedLifetime(directory) {} }
    let isShared = Self.isShared(directory)
    // Under the lock, so that no event is read before its descriptor is known.
    return state.withLock { state in
      if isShared { state.hasSharedFileSystem = true }
      let watch = inotify_add_watch(queue.descriptor, "/proc/self/fd/\(directory.descriptor)", Self.mask)
      guard watch >= 0 else {
        let number = errno
        guard number != EACCES else { return nil }
        state.failure =
          number == ENOSPC
          ? Self.limit("watches") : "inotify on /proc/self/fd: \(String(cString: strerror(number)))"
        // Some watches cannot save a scan, and other programs need them.
        for path in state.watches.keys where !path.isEmpty { unwatch(path, &state) }
        return nil
      }
      if state.watches[path] != watch {
        unwatch(path, &state)
        state.watches[path] = watch
        state.paths[watch, default: []].append(path)
      }
      return watch
    }
  }

  /// Ends the watches of directories that have left the tree.
  /// - Parameter candidates: `nil` checks all watches.
  func unwatch(_ candidates: [[UInt8]]?, missingFrom content: DirectoryContent) {
    state.withLock { state in
      for path in candidates ?? Array(state.watches.keys) where !path.isEmpty && content.entry(path) == nil {
        unwatch(path, &state)
      }
    }
  }

  private func unwatch(_ path: [UInt8], _ state: inout State) {
    guard let watch = state.watches.removeValue(forKey: path), case .success(let queue) = queue else {
      return
    }
    state.paths[watch]?.removeAll { $0 == path }
    guard state.paths[watch]?.isEmpty == true else { return }
    state.paths[watch] = nil
    inotify_rm_watch(queue.descriptor, watch)
  }

  // MARK: Events

  /// The time until the changes have settled, which may be negative; `nil` if there are none.
  var timeUntilDue: Duration? { state.withLock { $0.backlog.dueTime }.map { $0 - now } }

  var lastEvent: ContinuousClock.Instant { start + state.withLock { $0.lastEvent } }

  func trace(of path: [UInt8]) -> WriterTraces.Trace {
    drain()
    return state.withLock { $0.writers[path] }
  }

  func waitForEvent() async throws {
    _ = try await state.waitUnlessCancelled { $0.backlog.isEmpty ? nil : true }
  }

  /// Returns when no series of removals is under way, or at `limit`.
  func waitForRemovals(until limit: ContinuousClock.Instant) async throws {
    while true {
      drain()
      guard let end = state.withLock({ $0.backlog.endOfRemovals }), min(start + end, limit) > .now else {
        return
      }
      try await Task.sleep(until: min(start + end, limit))
    }
  }

  /// Whether anything has changed since `take`.
  func hasChanges() -> Bool {
    drain()
    return timeUntilDue != nil
  }

  /// Removes and returns all changes that were made before this call.
  func take() -> ChangeBacklog {
    drain()
    return state.withLock { exchange(&$0.backlog, with: ChangeBacklog()) }
  }

  /// Takes note of changes that inotify cannot report. Each name may lead to another inode now.
  func noteReplaced(_ names: [[UInt8]]) {
    guard !names.isEmpty else { return }
    state.update { state in
      for name in names { state.backlog.note(.renamed, of: name, now: now) }
    }
  }

  func restore(_ changes: ChangeBacklog) { state.update { $0.backlog.restore(changes, now: now) } }

  private func drain() {
    guard case .success(let queue) = queue else { return }
    let buffer = UnsafeMutableRawBufferPointer.allocate(byteCount: Self.bufferBytes, alignment: 8)
    defer { buffer.deallocate() }
    state.update { state in
      for _ in 0..<Self.maximumReads {
        let count = read(queue.descriptor, buffer.baseAddress, buffer.count)
        guard count > 0 else { return }
        Self.decode(UnsafeRawBufferPointer(rebasing: buffer[..<count]), into: &state, now: now)
      }
      state.backlog.overflow(now: now)
    }
  }

  /// Reads whole `inotify_event`s: watch i32 | mask u32 | cookie u32 | length u32 | name, padded with NULs.
  private static func decode(_ bytes: UnsafeRawBufferPointer, into state: inout State, now: Duration) {
    var offset = 0
    while offset < bytes.count {
      let watch = bytes.loadUnaligned(fromByteOffset: offset, as: Int32.self)
      let mask = bytes.loadUnaligned(fromByteOffset: offset + 4, as: Int32.self)
      let cookie = bytes.loadUnaligned(fromByteOffset: offset + 8, as: UInt32.self)
      let length = Int(bytes.loadUnaligned(fromByteOffset: offset + 12, as: UInt32.self))
      let name = Array(bytes[(offset + 16)...].prefix(length).prefix { $0 != 0 })
      offset += 16 + length
      if mask & IN_Q_OVERFLOW != 0 {
        state.backlog.overflow(now: now)
        (state.writers, state.lastEvent) = (WriterTraces(), now)
      }
      for directory in state.paths[watch] ?? [] {
        note(mask, of: name, in: directory, &state, now: now)
        if !name.isEmpty { noteWriter(mask, cookie: cookie, of: directory + name, &state.writers, now: now) }
      }
    }
  }

  /// Also follows excluded files, which may be renamed to a name that is pushed.
  private static func noteWriter(
    _ mask: Int32, cookie: UInt32, of path: [UInt8], _ writers: inout WriterTraces, now: Duration
  ) {
    if mask & IN_MOVED_FROM != 0 {
      writers.noteMove(from: path, cookie: cookie)
    } else if mask & IN_MOVED_TO != 0 {
      writers.noteMove(to: path, cookie: cookie, isDirectory: mask & IN_ISDIR != 0, now: now)
    } else if let event = events.first(where: { mask & $0.mask != 0 })?.event {
      writers.note(event, of: path, now: now)
    }
  }

  private static func note(
    _ mask: Int32, of name: [UInt8], in directory: [UInt8], _ state: inout State, now: Duration
  ) {
    let filter = state.filter
    guard !name.isEmpty else {
      if mask & IN_UNMOUNT != 0 || directory.isEmpty && mask & (IN_DELETE_SELF | IN_MOVE_SELF) != 0 {
        state.backlog.requestFullScan(now: now)
      } else if directory.isEmpty, mask & IN_ATTRIB != 0 {
        // Every other directory is reported by its parent.
        state.backlog.note(.touched, of: [], now: now)
      }
      return
    }
    guard let event = events.first(where: { mask & $0.mask != 0 })?.event, filter.singleFile ?? name == name
    else { return }
    let path = directory + name
    let changesName = mask & (IN_CREATE | IN_DELETE | IN_MOVE) != 0
    if changesName, filter.isArchive { state.backlog.note(.touched, of: directory.dropLast(), now: now) }
    let isLeftOut =
      TemporaryName.matches(name)
      || filter.exclusions.contains(mask & IN_ISDIR == 0 ? path : path + [UInt8(ascii: "/")])
    if !isLeftOut || changesName && filter.tracksExcludedNames {
      state.backlog.note(event, of: path, now: now)
      state.lastEvent = now
    }
  }
}
