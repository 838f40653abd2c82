import StreamDiffCore
import StreamDiffStorage
import StreamDiffFiles
import Synchronization

/// Connects the sessions that encode patches for followers with the connections that send them, and counts both
/// directions.
final class MemberPatches: Sendable {
  /// Encoding has threads of its own, so that no append waits behind it. A session has one job at a time.
  static let encoders = ReadPool(threads: 2, queued: 0)
  /// Assembles and rebuilds patched appends. A connection has one job at a time.
  static let links = ReadPool(threads: 4, queued: 0)

  private struct Recipient {
    let node: NodeID
    let wantsPatches: @Sendable (_ isBaseKnown: Bool) -> Bool
  }

  /// What one side has done with patched entries.
  final class Counters: Sendable {
    let entries = Count()
    let savedBytes = Count()
    /// Appends that the follower could not rebuild.
    let fallbacks = Count()

    func add(_ patched: PatchedAppend, replacing append: Append) {
      entries.add(patched.patches.count)
      let bytes = append.entries.reduce(0) { $0 + $1.encoded.count }
      savedBytes.add(max(0, bytes - patched.plainBytes - patched.patchBytes))
    }
  }

  let sent = Counters()
  let received = Counters()
  private let start = ContinuousClock.now
  private let connections = Mutex<[ObjectIdentifier: Recipient]>([:])
  private let queue = Mutex(EntryPatchQueue())

  var now: Duration { start.duration(to: .now) }

  /// Registers a connection to a member.
  func register(
    _ connection: ObjectIdentifier, to node: NodeID,
    wantsPatches: @escaping @Sendable (_ isBaseKnown: Bool) -> Bool
  ) {
    let recipient = Recipient(node: node, wantsPatches: wantsPatches)
    connections.withLock { $0[connection] = recipient }
  }

  func unregister(_ connection: ObjectIdentifier) { connections.withLock { $0[connection] = nil } }

  /// The members whose links gain from patches now.
  /// - Parameter isBaseKnown: a client's patch has named the base.
  func recipients(isBaseKnown: Bool) -> Set<NodeID> {
    Set(connections.withLock { Array($0.values) }.filter { $0.wantsPatches(isBaseKnown) }.map(\.node))
  }

  func add(_ patch: [UInt8], of batch: OperationBatch, for recipients: Set<NodeID>) {
    queue.withLock { $0.add(patch, of: batch, for: recipients, now: now) }
  }

  func hasPatches(for node: NodeID) -> Bool { queue.withLock { $0.hasPatches(for: node, now: now) } }

  func discard(for node: NodeID) { queue.withLock { $0.discard(for: node) } }

  /// Frees expired patches. A member that no longer leads sends no appends that would do so.
  func expire() { queue.withLock { $0.trim(now: now) } }

  /// Replaces the entries that have a patch for this member. Blocks.
  func shorten(_ append: Append, for node: NodeID) -> PatchedAppend? {
    let patched = PatchedAppend(shortening: append) { batch in queue.withLock { $0.take(batch, for: node) } }
    if let patched { sent.add(patched, replacing: append) }
    return patched
  }

  func report(to report: inout StatusReport) {
    for (direction, counters) in [("sent", sent), ("received", received)] {
      let labels = ["direction": direction]
      report.add(
        .counter("member_patches", "Log entries that were sent as patches, or rebuilt from patches."),
        counters.entries.value, labels)
      report.add(
        .counter(
          "member_patch_saved_bytes", "Bytes by which patches were smaller than their uncompressed entries."),
        counters.savedBytes.value, labels)
      report.add(
        .counter("member_patch_fallbacks", "Patched appends that a follower could not rebuild."),
        counters.fallbacks.value, labels)
    }
    report.add(
      .gauge("member_patch_queue_bytes", "Patches that wait to be sent to followers."),
      queue.withLock { $0.bytes })
  }
}

/// A keyspace's entries as this member has stored them, including those that are not published yet.
struct StoredEntries: EntryPatchBase {
  private let view: any EntryView
  let keyspace: KeyspaceRecord

  /// - Returns: `nil` if there is no such keyspace.
  init?(_ view: any EntryView, keyspace name: KeyspaceName) {
    self.view = view
    guard let keyspace = self.view.keyspace(named: name) else { return nil }
    self.keyspace = keyspace
  }

  func records(in ranges: [(lower: [UInt8], upper: [UInt8]?)], limit: Int) throws -> [DigestRecord] {
    try view.digests(in: keyspace, ranges: ranges, limit: limit)
  }

  func values(of keys: [[UInt8]]) throws -> [[UInt8]?] { try view.values(of: keys, in: keyspace) }
}
