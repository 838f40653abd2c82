private import DequeModule

/// The patches that a leader has encoded and not yet sent to all their recipients.
///
/// Each recipient takes a patch once, so an entry that is sent again travels unpatched. So does one whose patch has
/// expired or was evicted.
package struct EntryPatchQueue: Sendable {
  /// Smaller operations gain less than a patch's digest and frames cost.
  package static let minimumBytes = 256
  /// Memory for all patches. A follower that is further behind gets the oldest entries unpatched.
  package static let maximumBytes = 64 << 20
  package static let maximumCount = 16 << 10
  /// Removes the patches of proposals that never reached the log.
  package static let lifetime = Duration.seconds(600)

  /// Identifies the operations of a command before the log has given it an index.
  private struct Key: Hashable {
    let session: SessionID?
    let fence: LogIndex
    let firstOrdinal: Ordinal
    let keyspace: KeyspaceName
    let bytes: Int

    init(_ batch: OperationBatch) {
      (session, fence, firstOrdinal) = (batch.session, batch.fence, batch.firstOrdinal)
      (keyspace, bytes) = (batch.keyspace, batch.operations.bytes.count)
    }
  }

  private struct Element {
    let key: Key
    let patch: [UInt8]
    let added: Duration
    var recipients: Set<NodeID>
  }

  /// Oldest first. Recipients take them in about that order, so searches are short.
  private var elements: Deque<Element> = []
  private var waiting: [NodeID: Int] = [:]
  package private(set) var bytes = 0

  package init() {}

  package mutating func add(
    _ patch: [UInt8], of batch: OperationBatch, for recipients: Set<NodeID>, now: Duration
  ) {
    guard !recipients.isEmpty else { return }
    elements.append(Element(key: Key(batch), patch: patch, added: now, recipients: recipients))
    bytes += patch.count
    for recipient in recipients { waiting[recipient, default: 0] += 1 }
    trim(now: now)
  }

  package mutating func hasPatches(for recipient: NodeID, now: Duration) -> Bool {
    trim(now: now)
    return waiting[recipient, default: 0] > 0
  }

  package mutating func take(_ batch: OperationBatch, for recipient: NodeID) -> [UInt8]? {
    let key = Key(batch)
    guard let index = elements.firstIndex(where: { $0.key == key && $0.recipients.contains(recipient) })
    else {
      return nil
    }
    let patch = elements[index].patch
    elements[index].recipients.remove(recipient)
    waiting[recipient, default: 0] -= 1
    if elements[index].recipients.isEmpty { bytes -= elements.remove(at: index).patch.count }
    return patch
  }

  /// Removes a recipient from all patches.
  package mutating func discard(for recipient: NodeID) {
    guard let count = waiting.removeValue(forKey: recipient), count > 0 else { return }
    for index in elements.indices { elements[index].recipients.remove(recipient) }
    elements.removeAll { $0.recipients.isEmpty }
    bytes = elements.reduce(0) { $0 + $1.patch.count }
  }

  /// Removes the oldest patches that exceed a limit or have expired.
  package mutating func trim(now: Duration) {
    while let first = elements.first,
      bytes > Self.maximumBytes || elements.count > Self.maximumCount || now - first.added > Self.lifetime
    {
      bytes -= elements.removeFirst().patch.count
      for recipient in first.recipients { waiting[recipient, default: 0] -= 1 }
    }
  }
}
