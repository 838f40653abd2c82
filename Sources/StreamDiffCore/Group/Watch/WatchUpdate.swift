/// A put or a delete that a watch reports.
public struct WatchEvent: Hashable, Sendable {
  public var key: [UInt8]
  /// `nil` for a delete. Empty for a put if the watch asked for keys only.
  public var value: [UInt8]?
  /// The log entry that made the change. In a collapsed update, the index of the view that the value was read from.
  public var index: LogIndex

  public init(key: [UInt8], value: [UInt8]?, index: LogIndex) {
    self.key = key
    self.value = value
    self.index = index
  }

  /// An upper bound of the event's size in a message.
  package var bytes: Int { key.count + (value?.count ?? 0) + 32 }
}

/// One message of a watch. Without events, it reports progress.
public struct WatchUpdate: Hashable, Sendable {
  /// All changes up to this index have been reported, so a later watch can resume after it. It never decreases.
  public var index: LogIndex
  /// In the order in which they were applied, or in key order if the update is collapsed.
  public var events: [WatchEvent]
  /// Whether the events are a net effect: each touched key once, with its value from one view.
  public var isCollapsed: Bool
  /// Whether the next update continues this one. If not, a receiver that applied all events holds the content at `index`.
  public var hasMore: Bool
  /// `nil` while the keyspace does not exist.
  public var kind: KeyspaceKind?
  /// The group whose log the indexes refer to. A server that was never in a group reports the id of its data directory.
  public var group: GroupID?
  /// The epoch of `reachedIndex`.
  package var epoch: EpochID?
  /// Set in a watch of a tag.
  package var tagged: TagTarget?
  /// The rollout of that tag, while its machines have to wait for their turns.
  package var rollout: BatchRollout?
  /// The time until the next progress message, if the server has accepted the watcher's interval.
  package var interval: Duration?

  /// Save it with `index`, and pass both to a later watch.
  public var history: HistoryID? { group.map { HistoryID(group: $0, epoch: epoch) } }
  /// The highest index in the update. While more follows, events are ahead of `index`.
  package var reachedIndex: LogIndex { max(index, events.last?.index ?? .zero) }

  public init(index: LogIndex, events: [WatchEvent] = [], isCollapsed: Bool = false, hasMore: Bool = false) {
    self.index = index
    self.events = events
    self.isCollapsed = isCollapsed
    self.hasMore = hasMore
  }
}

/// What a watched tag names.
package enum TagTarget: Hashable, Sendable {
  case missing
  case version(UInt64, root: Digest)

  package var number: UInt64? { if case .version(let number, _) = self { number } else { nil } }
}

/// The keys that a watch reports.
package struct WatchFilter: Hashable, Sendable {
  package var keyspace: KeyspaceName
  package var prefix: [UInt8]
  package var keysOnly: Bool
  /// If set, the watch reports no keys, but the version that this tag names.
  package var tag: VersionTag?

  package init(keyspace: KeyspaceName, prefix: [UInt8] = [], keysOnly: Bool = false) {
    self.keyspace = keyspace
    self.prefix = prefix
    self.keysOnly = keysOnly
  }
}
