public import StreamDiffCore
import StreamDiffWire

/// The choices of a mirror.
public struct MirrorOptions: Sendable {
  /// Keeps copying changes until the task is cancelled.
  public var follows: Bool
  /// Lets a comparison delete more than half of the target.
  public var deletesAnyway: Bool
  /// Takes a snapshot of the target, then overwrites writes that the source never received. It ends with the first complete round.
  /// If the target's content is not from this source, it implies `deletesAnyway` for that round.
  public var acceptsLoss = false
  /// With `follows`, fails before the deletions of the last hour exceed half of the target. Otherwise they cause a warning.
  /// `deletesAnyway` turns both off.
  public var stopsOnMassDeletion = false
  /// Makes the target versioned, so that its readers see only complete rounds. The target remembers this.
  /// A versioned source implies it.
  public var isAtomic = false
  /// A channel is copied as a version, so it implies `isAtomic`.
  package var scope: MirrorPlan.Scope = .unnamed
  /// Tunables to request from the source.
  public var requestedSettings: [Setting] = []
  /// Called after each round; at least once a second while both groups are available and the mirror keeps up.
  public var onRound: @Sendable (MirrorResult) -> Void = { _ in }
  /// Called with a problem that the mirror handles by trying again, with an accepted loss, and with a mass deletion.
  public var onWarning: @Sendable (String) -> Void = { _ in }

  public init(follows: Bool = false, deletesAnyway: Bool = false) {
    self.follows = follows
    self.deletesAnyway = deletesAnyway
  }
}

/// A complete round of a mirror. In a directory keyspace, entries are the records and pieces of files.
public struct MirrorResult: Sendable {
  /// The source index at which source and target have the same root and the same deadlines.
  public let sourceIndex: LogIndex
  public let root: Digest
  /// Whether the round compared Merkle trees. Otherwise it sent the net effect of the source's log.
  public let compared: Bool
  public let entriesTotal: Int
  /// The number of puts, deletes and changes of a deadline alone.
  public let entriesChanged: Int
  /// The number of keys that have a deadline.
  package let expiringKeys: Int
  /// Files and links: all of them, and those written or deleted. `nil` unless the target has counted those of a directory.
  package let files: (total: Int, changed: Int)?
  public let bytesLogical: Int
  /// Bytes that the target took from old values and renamed files.
  public let bytesReused: UInt64
  /// Socket bytes to and from the target since the mirror started. About as many cross the connection to the source.
  public internal(set) var bytesSent: UInt64 = 0
  public internal(set) var bytesReceived: UInt64 = 0
  /// The time since the mirror started.
  public internal(set) var seconds: Double = 0
  /// The target's snapshot from before an accepted loss.
  public internal(set) var snapshot: LogIndex?
  /// The number of the target's version with this root; `nil` if the target is not versioned.
  public let version: UInt64?
  /// Whether the round has moved the target's channel to `version`.
  package let hasMovedChannel: Bool
  /// `nil` if the round has copied the newest content.
  package let channel: VersionTag?
  /// In the result of a single run, the rounds of the other channels.
  package internal(set) var others: [MirrorResult] = []
}

extension StreamDiffClient {
  /// Makes a keyspace of `target`'s group equal to the one in this client's group. The target keyspace is read-only from
  /// then on, until `detachMirror`.
  ///
  /// If the keyspace has the channel `stable`, this copies all channels, and needs the role operator on the target.
  /// `newest.mirror` copies only the newest content.
  ///
  /// With `follows`, this ends only by throwing: once attached, it waits for unavailable groups without a time limit.
  /// - Throws: `.refused` for a loop, a target with writes that the source never received, too many deletions, or a target
  ///   that was detached or taken over.
  @discardableResult
  public func mirror(
    _ keyspace: KeyspaceName = .default, to target: StreamDiffClient, options: MirrorOptions = MirrorOptions()
  ) async throws(ClientFailure) -> MirrorResult {
    try await mirror(keyspace, to: target, options: options, meter: SyncMeter())
  }

  package func mirror(
    _ keyspace: KeyspaceName, to target: StreamDiffClient, options: MirrorOptions, meter: SyncMeter
  ) async throws(ClientFailure) -> MirrorResult {
    let link = MirrorLink(keyspace, from: self, to: target, options: options, meter: meter)
    let mirror = KeyspaceMirror(link, scope: hasChosenVersion ? .newest : options.scope)
    do { return try await mirror.run() } catch { throw ClientFailure(error) }
  }

  /// Makes a mirror's target in this client's group writable, and stops the mirror. Safe to repeat.
  /// - Returns: the source index of the last complete round; `nil` if there was none, or the keyspace is not a mirror.
  /// - Parameter onWarning: called if the first copy was not complete.
  @discardableResult
  public func detachMirror(_ keyspace: KeyspaceName = .default, onWarning: (String) -> Void = { _ in })
    async throws(ClientFailure) -> LogIndex?
  {
    guard case .progress(let progress) = try await detach(MirrorMessage.Start(keyspace, client: .random()))
    else { return nil }
    if progress.isUnfinished {
      onWarning(
        "the first copy of \(keyspace) was not complete: it may lack entries of the source, or keep old ones")
    }
    return progress.index > .zero ? progress.index : nil
  }

  func detach(_ request: MirrorMessage.Start) async throws(ClientFailure) -> MirrorMessage {
    try await call("Mirror/Detach", MirrorMessage.start(request))
  }
}
