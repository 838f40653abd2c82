import CLinux
import Glibc
public import Logging
public import StreamDiffCore
import StreamDiffStorage
import SwiftOverlayShims  // a debug build may take it for the origin of timespec and stat
import Synchronization

/// Traces the sessions in which a server sends: a file each, `streamdiff-trace-MS-NUMBER-PEER.ndjson`, of which the
/// newest stay (`TraceRetention`), also from earlier runs of the server. Files of any other name are left alone.
public final class TraceDirectory: Sendable {
  /// A session writes some 12 kB a second, and shows all there is to know in much less than an hour and a half.
  public static let limits = TraceRetention.Limits(bytes: 1 << 30, traceBytes: 64 << 20, leastBytes: 64 << 10)
  private static let prefix = "streamdiff-trace-"
  private static let suffix = ".ndjson"

  private struct State {
    var retention: TraceRetention
    var count: UInt64 = 0
  }

  private struct WeakFile: Sendable { weak let file: TraceFile? }

  private let path: String
  private let limits: TraceRetention.Limits
  private let logger: Logger
  /// Locked, because two servers would remove each other's files.
  private let directory: OpenFile
  private let state: Mutex<State>
  /// Files with lines that may still have to be written; their writers own them. Apart from `state`, because the end of a
  /// file changes that, and a weak reference that is read here may be the last one.
  private let open = Mutex<[WeakFile]>([])

  /// Creates the directory if there is none.
  /// - Throws: `.failed` naming it and why it cannot be used.
  public init(
    _ path: String, limits: TraceRetention.Limits = limits, logger: Logger
  ) throws(ClientFailure) {
    func failure(_ reason: String) -> ClientFailure { ClientFailure(.failed, "--trace \(path): \(reason)") }
    func systemFailure() -> ClientFailure { failure(String(cString: strerror(errno))) }
    guard mkdir(path, 0o700) == 0 || errno == EEXIST else { throw systemFailure() }
    let descriptor = Glibc.open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC)
    guard descriptor >= 0, access(path, W_OK | X_OK) == 0 else { throw systemFailure() }
    directory = OpenFile(owning: descriptor)
    // File systems that cannot lock a directory are no reason not to trace.
    guard flock(descriptor, LOCK_EX | LOCK_NB) == 0 || errno != EWOULDBLOCK else {
      throw failure("another server traces into it; give each a directory of its own")
    }
    var retention = TraceRetention(limits)
    do {
      for (name, bytes) in try Self.traces(in: path) { retention.adopt(name, bytes: bytes) }
    } catch {
      throw failure("\(error)")
    }
    (self.path, self.limits, self.logger) = (path, limits, logger)
    state = Mutex(State(retention: retention))
  }

  /// - Returns: `nil` where the session is not traced: why is logged.
  public func begin(peer: String) -> TraceFile? {
    let peerName = String(peer.map { $0.isASCII && ($0.isLetter || $0.isNumber || $0 == ".") ? $0 : "_" })
    let (name, removed) = state.withLock { state in
      state.count += 1
      // Sorted by name, traces are sorted by age.
      let name = "\(Self.prefix)\(UnixTime.milliseconds)-\(state.count)-\(peerName)\(Self.suffix)"
      return (name, state.retention.begin(name))
    }
    remove(removed)
    do {
      let file = try TraceFile("\(path)/\(name)") { [self] in
        refusal($0, to: name)
      } onFailure: { [logger] reason in
        logger.warning("a trace ended before its session", metadata: ["reason": "\(reason)"])
      } onEnd: { [self] in
        state.withLock { $0.retention.end(name) }
      }
      open.withLock { open in
        open.removeAll { $0.file == nil }
        open.append(WeakFile(file: file))
      }
      return file
    } catch {
      state.withLock { $0.retention.end(name) }
      logger.error("no trace", metadata: ["reason": "\(error.detail)"])
      return nil
    }
  }

  /// Returns when all traces are written, or cannot be. The sessions are over.
  func close() async {
    for each in open.withLock({ $0 }) { await each.file?.close() }
  }

  private func refusal(_ bytes: Int, to name: String) -> String? {
    switch state.withLock({ $0.retention.write(bytes, to: name) }) {
    case .granted(let removed):
      remove(removed)
      return nil
    case .full: return "one has at most \(ByteSize(UInt64(limits.traceBytes)))"
    case .removed: return "it was removed to make room for newer ones"
    }
  }

  private func remove(_ names: [String]) {
    for name in names where unlink("\(path)/\(name)") != 0 && errno != ENOENT {
      logger.error(
        "an old trace stays",
        metadata: ["file": "\(path)/\(name)", "reason": "\(String(cString: strerror(errno)))"])
    }
  }

  // MARK: Names

  private static func isTrace(_ name: String) -> Bool {
    guard name.hasPrefix(prefix), name.hasSuffix(suffix) else { return false }
    let parts = name.dropFirst(prefix.count).split(separator: "-", maxSplits: 2)
    return parts.count == 3 && parts[..<2].allSatisfy { $0.allSatisfy { ("0"..."9").contains($0) } }
  }

  /// Files of this user with the names that `begin` gives, the oldest first.
  private static func traces(in path: String) throws(StorageError) -> [(name: String, bytes: Int)] {
    try PosixFileSystem().list(path).filter(isTrace).sorted().compactMap { name in
      var status = stat()
      guard lstat("\(path)/\(name)", &status) == 0, status.st_mode & S_IFMT == S_IFREG,
        status.st_uid == geteuid()
      else { return nil }
      return (name, Int(status.st_size))
    }
  }
}
