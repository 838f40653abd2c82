/// What inotify has shown of the writers of files. It is all that a process can learn about the files of other users.
///
/// A following push waits for the close of such a file. If it has not watched the file from the start, it waits for a
/// pause instead, so a writer that pauses for longer has its partial file sent. Running as the owner or with
/// `CAP_LEASE` gives exact answers, but only about writers on this host.
package struct WriterTraces: Sendable {
  package enum Trace: Sendable {
    /// The file was written to, and not closed since.
    case written
    /// The name has appeared, by `open` or by `link`.
    case created
    /// The file was closed.
    case finished
    /// The file appeared in a new directory before that was watched, or was moved in from elsewhere.
    case early
    /// The file is older than the watches, or its events were lost.
    case none

    /// For how long after its last write such a file may still be open. A write in that time makes it `written`.
    package func doubt(isEmpty: Bool) -> Duration {
      switch self {
      case .finished: .zero
      case .written: UnfinishedFile.idleTime
      case .created: isEmpty ? UnfinishedFile.idleTime : .zero
      // A shell creates the file long before its command prints anything.
      case .early: isEmpty ? UnfinishedFile.idleTime : .seconds(15)
      case .none: .seconds(5)
      }
    }
  }

  private var traces: [[UInt8]: (trace: Trace, time: Duration)] = [:]
  private var nextSweep: Duration = .zero
  /// The first half of the latest rename.
  private var moving: (cookie: UInt32, path: [UInt8], trace: Trace)?

  package init() {}

  /// - Parameter path: without a directory's "/".
  package mutating func note(_ event: ChangeBacklog.Event, of path: [UInt8], now: Duration) {
    if now >= nextSweep {
      traces = traces.filter { now - $1.time < UnfinishedFile.idleTime * 2 }
      nextSweep = now + UnfinishedFile.idleTime
    }
    let trace: Trace? =
      switch event {
      case .written: .written
      case .created: .created
      case .closed: .finished
      case .renamed: .early
      case .touched: traces[path]?.trace
      case .removed: nil
      }
    set(trace, of: path, now: now)
  }

  /// Takes the first half of a rename.
  /// - Parameter cookie: inotify's number for both halves.
  package mutating func noteMove(from path: [UInt8], cookie: UInt32) {
    moving = (cookie, path, self[path])
    traces[path] = nil
  }

  /// Takes the second half. A writer keeps its file open under the new name.
  package mutating func noteMove(to path: [UInt8], cookie: UInt32, isDirectory: Bool, now: Duration) {
    let origin = moving?.cookie == cookie ? moving : nil
    guard isDirectory else { return set(origin?.trace ?? .early, of: path, now: now) }
    note(.created, of: path, now: now)
    guard let old = origin.map({ $0.path + [UInt8(ascii: "/")] }) else { return }
    for key in traces.keys.filter({ $0.starts(with: old) }) {
      traces[path + key.dropFirst(old.count - 1)] = traces.removeValue(forKey: key)
    }
  }

  private mutating func set(_ trace: Trace?, of path: [UInt8], now: Duration) {
    traces[path] = nil
    // Finished files must not take the places of open ones.
    if let trace, traces.count < ChangeBacklog.maximumNames * (trace == .finished ? 1 : 2) {
      traces[path] = (trace, now)
    }
  }

  package subscript(path: [UInt8]) -> Trace {
    if let own = traces[path] { return own.trace }
    let parents = path.indices.reversed().filter { path[$0] == UInt8(ascii: "/") }
    return parents.lazy.compactMap { traces[Array(path[..<$0])] }.first?.trace == .created ? .early : .none
  }
}
