/// A reader's hold on a snapshot at one replica.
public struct SnapshotLease: Hashable, Sendable {
  public let id: String
  public let index: LogIndex
  /// The reader's address.
  public let holder: String
  /// The time until it expires, unless the reader makes progress.
  public let remaining: Duration

  package init(id: String, index: LogIndex, holder: String, remaining: Duration) {
    self.id = id
    self.index = index
    self.holder = holder
    self.remaining = remaining
  }
}

/// The leases of one replica. A lease that has ended never becomes valid again.
///
/// A reader whose lease has ended fails, so that it never continues from another state. Only `restore` and `snapshot
/// rollback` take a new lease, from any member that has the snapshot.
package struct LeaseTable: Sendable {
  package static let duration = Duration.seconds(30)
  package static let capacity = 1024

  private struct Entry {
    let index: LogIndex
    let holder: String
    var expiry: Duration
  }

  private var entries: [String: Entry] = [:]
  /// Why the latest leases were revoked, for their readers.
  private var revocations: [(id: String, reason: String)] = []

  package init() {}

  /// - Returns: `nil` if the table is full.
  package mutating func grant(
    _ index: LogIndex, to holder: String, now: Duration, using random: inout some RandomNumberGenerator
  ) -> SnapshotLease? {
    if entries.count >= Self.capacity { entries = entries.filter { $0.value.expiry > now } }
    guard entries.count < Self.capacity else { return nil }
    // Random, so that an id is worthless after a restart and on other members. The top bit fixes its length.
    let id = String(UInt64.random(in: (1 << 63)...UInt64.max, using: &random), radix: 16)
    entries[id] = Entry(index: index, holder: holder, expiry: now + Self.duration)
    return SnapshotLease(id: id, index: index, holder: holder, remaining: Self.duration)
  }

  /// Extends a lease from the time of its reader's last progress.
  /// - Returns: why the lease is lost; `nil` if it is valid.
  package mutating func renew(_ id: String, on index: LogIndex, progress: Duration, now: Duration) -> String?
  {
    guard let entry = entries[id], entry.index == index else {
      return revocations.last { $0.id == id }?.reason
        ?? "it has expired, the server has restarted, or another member granted it"
    }
    guard entry.expiry > now else { return "it expired after \(TimeSpan(Self.duration)) without progress" }
    entries[id]?.expiry = max(entry.expiry, progress + Self.duration)
    return nil
  }

  package mutating func release(_ id: String) { entries[id] = nil }

  @discardableResult
  package mutating func revoke(because reason: String, now: Duration, where matches: (SnapshotLease) -> Bool)
    -> [SnapshotLease]
  {
    let revoked = valid(now: now).filter(matches)
    for lease in revoked {
      entries[lease.id] = nil
      revocations.append((lease.id, reason))
    }
    revocations.removeFirst(max(0, revocations.count - Self.capacity))
    return revoked
  }

  package func isLeased(_ index: LogIndex, now: Duration) -> Bool {
    entries.values.contains { $0.index == index && $0.expiry > now }
  }

  package func valid(now: Duration) -> [SnapshotLease] {
    let leases = entries.map { id, entry in
      SnapshotLease(id: id, index: entry.index, holder: entry.holder, remaining: entry.expiry - now)
    }
    return leases.filter { $0.remaining > .zero }.sorted { ($0.index, $0.id) < ($1.index, $1.id) }
  }
}
