import CLinux
import Dispatch
import Glibc
import StreamDiffCore

/// Repeats a check whenever one of a few paths may have changed, and sleeps in between.
///
/// It watches the mount table, and each directory and link on the way to a path. Where inotify fails or cannot see all
/// changes, it polls. The check has a thread of its own, because `Task.sleep` and a thread pool take eight wakeups for each.
package final class PathWatcher: Sendable {
  private static let pollInterval: Duration = .milliseconds(500)
  /// The pause after an event. It lets a series of changes finish, and limits the rate of checks.
  private static let settlingMicroseconds: UInt32 = 250_000
  /// Bounds the delay for a change that causes no event, such as the move of a directory that this user cannot read.
  package static let longestPause: Duration = .seconds(60)

  /// File systems that can change without a call on this machine, by their magic in statfs(2).
  private static let shared: Set<UInt32> = [
    0x6969,  // NFS
    0xff53_4d42, 0xfe53_4d42,  // CIFS, SMB2
    0x6573_5546,  // FUSE and virtiofs
    0x0102_1997,  // 9P
    0x00c3_6400,  // Ceph
    0x0bd0_0bd0,  // Lustre
    0x4750_4653,  // GPFS
    0x0116_1970, 0x7461_636f,  // GFS2, OCFS2
    0x5346_414f, 0x6b41_4653,  // AFS
  ]

  private let isOver: AsyncCondition<Bool> = AsyncCondition(false)
  /// A shutdown of one socket interrupts the thread's `poll` of the other. Both are -1 if descriptors have run out.
  private let sockets: [CInt]

  private init() {
    var pair: [CInt] = [-1, -1]
    let isOpen = socketpair(AF_UNIX, CInt(SOCK_STREAM.rawValue | SOCK_CLOEXEC.rawValue), 0, &pair) == 0
    sockets = isOpen ? pair : [-1, -1]
  }

  deinit { for socket in sockets where socket >= 0 { close(socket) } }

  /// Calls `check` at once, and then after each change, until it returns `nil` or the task is cancelled.
  /// - Parameters:
  ///   - paths: need not exist. One that ends in "/" includes the entries of that directory.
  ///   - check: returns the longest pause before its next call. It may block, and a cancelled task does not wait for it.
  package static func watch(_ paths: [[UInt8]], check: @escaping @Sendable () -> Duration?) async throws {
    let watcher = PathWatcher()
    // A serial queue takes no thread from the tasks.
    DispatchQueue(label: "paths").async { watcher.run(paths, check) }
    defer { watcher.stop() }
    try await watcher.isOver.waitUnlessCancelled { $0 ? () : nil }
  }

  package static func isOnSharedFileSystem(_ descriptor: CInt) -> Bool {
    shared.contains(streamdiff_file_system_type(descriptor))
  }

  private func stop() {
    isOver.update { $0 = true }
    shutdown(sockets[0], CInt(SHUT_RDWR))
  }

  private func run(_ paths: [[UInt8]], _ check: () -> Duration?) {
    var events = PathEvents()
    while !isOver.withLock({ $0 }) {
      // The watches come first, so every change is either seen or reported.
      let isWatched = paths.allSatisfy(events.watch)
      guard let pause = check() else { return stop() }
      let limit = isWatched ? Self.longestPause : Self.pollInterval
      guard events.wait(atMost: min(pause, limit), orFor: sockets[1]) else { continue }
      usleep(Self.settlingMicroseconds)
      // A new queue has neither the old events nor the watches of replaced files.
      events = PathEvents()
    }
  }
}

/// An inotify queue and the mount table. It tells only that something has happened, and holds no watched file open.
private final class PathEvents {
  private static let slash: UInt8 = UInt8(ascii: "/")
  /// O_PATH, which Swift does not import.
  private static let pathOnly: CInt = 0o10_000_000
  /// The kernel's limit for one path.
  private static let maximumLinks: Int = 40
  private static let ownName: CInt = IN_MOVE_SELF | IN_DELETE_SELF
  private static let entryNames: CInt = IN_CREATE | IN_DELETE | IN_MOVE

  private let queue: CInt = inotify_init1(CInt(IN_CLOEXEC))
  private let mounts: CInt = open("/proc/self/mountinfo", O_RDONLY | O_CLOEXEC)

  deinit { for descriptor in [queue, mounts] where descriptor >= 0 { close(descriptor) } }

  /// Resolves `path` as the kernel does, and watches each inode that it meets. Other files in those directories cause no event,
  /// except beside a missing name or a final directory.
  /// - Returns: whether an event will follow a change.
  func watch(_ path: [UInt8]) -> Bool {
    guard queue >= 0, mounts >= 0 else { return false }
    var directory = Array((path.first == Self.slash ? "/" : "./").utf8)
    var names = path.split(separator: Self.slash)[...]
    var links = 0
    while let name = names.popFirst() {
      let entry = directory + name
      // The type is read after this watch, so the watch reports any replacement.
      guard add(Self.ownName, to: entry) || errno == EACCES else {
        return errno == ENOENT && add(Self.entryNames, to: directory) && Self.localType(of: entry) == nil
      }
      guard let type = Self.localType(of: entry) else { return false }
      if type == S_IFDIR {
        // Only its parent reports the removal of a directory that a process still uses.
        if names.isEmpty, !add(Self.entryNames, to: directory) { return false }
        directory = entry + [Self.slash]
        continue
      }
      // A file that is still open or has another name reports its removal as a new link count.
      guard add(IN_ATTRIB | IN_MODIFY | IN_CLOSE_WRITE, to: entry) else { return false }
      guard type == S_IFLNK else { return true }
      links += 1
      guard links <= Self.maximumLinks, let target = Self.target(of: entry) else { return false }
      if target.first == Self.slash { directory = [Self.slash] }
      names.insert(contentsOf: target.split(separator: Self.slash), at: names.startIndex)
    }
    return path.last != Self.slash || add(Self.entryNames | IN_MODIFY, to: directory)
  }

  /// Blocks until an event, the timeout, or input on `socket`.
  /// - Returns: whether there was an event.
  func wait(atMost timeout: Duration, orFor socket: CInt) -> Bool {
    var requests = [
      pollfd(fd: queue, events: Int16(POLLIN), revents: 0),
      pollfd(fd: mounts, events: Int16(POLLPRI), revents: 0),
      pollfd(fd: socket, events: Int16(POLLIN), revents: 0),
    ]
    let milliseconds = CInt((max(timeout, .zero) / .milliseconds(1)).rounded(.up))
    return poll(&requests, nfds_t(requests.count), milliseconds) != 0 && requests[2].revents == 0
  }

  private func add(_ mask: CInt, to path: [UInt8]) -> Bool {
    inotify_add_watch(queue, Self.cString(path), UInt32(mask | IN_DONT_FOLLOW | IN_MASK_ADD)) >= 0
  }

  /// - Returns: `nil` if the entry cannot be reached, or another machine can change it.
  private static func localType(of path: [UInt8]) -> mode_t? {
    let descriptor = open(cString(path), pathOnly | O_NOFOLLOW | O_CLOEXEC)
    guard descriptor >= 0 else { return nil }
    defer { close(descriptor) }
    var status = stat()
    guard fstat(descriptor, &status) == 0, !PathWatcher.isOnSharedFileSystem(descriptor) else { return nil }
    return status.st_mode & S_IFMT
  }

  private static func target(of link: [UInt8]) -> [UInt8]? {
    var target = [CChar](repeating: 0, count: Int(PATH_MAX))
    let count = readlink(cString(link), &target, Int(PATH_MAX))
    return count > 0 ? target[..<count].map { UInt8(truncatingIfNeeded: $0) } : nil
  }

  private static func cString(_ path: [UInt8]) -> [CChar] { path.map { CChar(truncatingIfNeeded: $0) } + [0] }
}
