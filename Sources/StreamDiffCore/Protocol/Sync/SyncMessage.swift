/// One message of a StreamDiff session, in either direction: the Swift form of
/// `StreamDiffRequest` and `StreamDiffResponse` in Protos/streamdiff/v1/streamdiff.proto, whose
/// comments apply here too.
public enum SyncMessage: Hashable, Sendable {
  /// A call has one in each direction. Inline, its fields would multiply the code that copies any message.
  indirect case hello(Hello)
  case expand(Expand)
  case frontier(Frontier)
  case ack(Ack)
  case sealResult(SealResult)
  case hint(AdaptationHint)
  case report(AdaptationReport)
  case chunk(Chunk)
  /// Sender to receiver: asks for block hashes. Only after `Hello.takesDeltas`.
  case signatureRequest([UInt8])
  /// Receiver to sender: the response to the oldest open request.
  case signatures([UInt8])
  /// Sender to receiver: a part of the list of changes that precedes the first chunk. Only on request.
  case outline([UInt8])
  /// Sender to receiver: a checksum, and the next bytes of the patches that the sender's hello has announced.
  /// Receiver to sender: why it cannot use the patch of a `PatchOffer`. Before a patch: a `PatchQuestion`, or its answer.
  case rootPatch([UInt8])

  var isHello: Bool { if case .hello = self { true } else { false } }

  /// What error messages call it.
  var name: String {
    switch self {
    case .hello: "a hello"
    case .expand: "an expand"
    case .frontier: "a frontier"
    case .ack: "an ack"
    case .sealResult: "a seal result"
    case .hint: "a hint"
    case .report: "a report"
    case .chunk: "a chunk"
    case .signatureRequest: "a signature request"
    case .signatures: "signatures"
    case .outline: "an outline"
    case .rootPatch: "a patch"
    }
  }
}

public enum SyncRole: UInt8, Hashable, Sendable {
  case sender = 1
  case receiver = 2
}

// MARK: Handshake

/// The first message from either side.
public struct Hello: Hashable, Sendable {
  /// The protocol version that this program speaks.
  public static let version: UInt32 = 1

  /// The role of the side that says hello.
  public var role: SyncRole
  public var version = Hello.version
  public var keyspace: KeyspaceName
  /// `nil`: the other side decides.
  public var kind: KeyspaceKind?
  /// Chosen by the sender; `nil` from a receiver that speaks first.
  public var session: SessionID?
  /// `nil` from a sender that sends operations without comparison.
  public var root: Digest?
  public var entries: UInt64 = 0
  /// Bytes of keys and values.
  public var bytes: UInt64 = 0
  /// The applied index at which `root` holds; zero from a plain client.
  public var index = LogIndex.zero
  /// Receiver: salts the fingerprints of the first round.
  public var salt: UInt64 = 0
  /// Receiver: the last operation of this session that is applied.
  public var lastOrdinal = Ordinal.zero
  /// Receiver: plain bytes that it accepts beyond the last acknowledged operation.
  public var credit: UInt64 = 0
  /// Sender: only compares, and sends no operations.
  public var isCompareOnly = false
  /// Sender: an earlier connection of this session completed the handshake. A receiver that has forgotten the
  /// session refuses it.
  public var resumes = false
  /// Sender: the name of who pushes, for people.
  public var writer = ""
  /// Sender: only waits until the session may write the keyspace.
  public var awaitsTurn = false
  /// Sender, with `awaitsTurn`: asks about the newest version instead of waiting. See `SignatureBase`.
  package var baseQuestion: [UInt8] = []
  /// Client: patterns of what the server leaves out of its content.
  public var exclude: [String] = []
  /// Client: the paths to which the server limits its content; empty for all of it.
  package var paths: [[UInt8]] = []
  /// Set in the hello of every supported server.
  package var takesPaths = false
  /// Sender: its comparison would begin with `Expand.ofRoot`. Receiver: it responds to that request without waiting for it.
  package var expandsRoot: Bool = false
  /// Receiver: the mark at which it wants the content; zero: as it is now.
  public var mark = LogIndex.zero
  /// Receiver: how many Expands it takes before the response to the first of them; 0 counts as 1.
  public var openRequests: UInt32 = 0
  /// Receiver: how many patches may await their results; 0 if it takes only `SyncLimits.rounds` patches.
  package var sealsInFlight: UInt32 = 0
  /// Receiver: it understands `Expand.keyFormat`, signature requests and delta groups.
  public var takesDeltas = false
  /// Receiver: it takes groups that hold and repeat pieces, even without `takesDeltas`.
  package var takesHeldPieces: Bool = false
  /// Receiver: it decodes `Codec.snappy`.
  public var takesSnappy = false
  /// Receiver: it decodes only `Codec.none`, whatever the sender's settings are.
  package var declinesCompression = false
  /// Whether the content that `root` covers is the result of a completed push.
  package var pushState = PushState.unknown
  /// Sender: that of the pushed directory; `nil` if unknown. A server tells only a private one, to an empty receiver.
  package var topMode: TopMode?
  /// Server, in a pull or a comparison: the version that `root` belongs to; `nil` if the keyspace is not versioned.
  package var servedVersion: UInt64?
  /// Server, if the client has left out paths: the root of all of `servedVersion`.
  package var versionRoot: Digest?
  /// Sender: it understands versioned keyspaces.
  package var publish: PublishRequest?
  /// Receiver: the session writes a draft of a versioned keyspace.
  package var draft: DraftContent?
  /// Receiver: the push is complete, and `root` is this version's.
  package var published: PublishedVersion?
  /// Receiver: it takes an outline or patches.
  package var pullRequest: PullRequest?
  /// Sender: it follows the receiver's `pullRequest`.
  package var pullResponse: PullResponse?
  /// Sender: it can send a patch in place of the first comparison.
  package var patchOffer: PatchOffer?
  /// Receiver: it accepts the sender's `patchOffer`. This requires `takesHeldPieces`.
  package var takesPatch = false
  /// The receiver looks for the base of the offered patch in its earlier versions; see `VersionPatchScope`.
  package var retainsBase: Bool = false
  /// Receiver: what that patch is worth to the machines that get it from there.
  package var patchEffort: PatchEffort = .thorough
  /// Receiver: what it remembers of the link to the sender's host.
  package var knownLink: KnownLink?
  /// `nil` if no key of the content has a deadline.
  package var deadlines: DeadlineSummary?
  /// Receiver: it takes puts with deadlines. Sender: it has deadlines, and sends them.
  package var carriesDeadlines = false
  /// Receiver that expires keys: its time after it computed `root`; `nil` if neither side has deadlines.
  package var clock: KeyDeadline?

  /// Whether a client asks the server to leave something out.
  package var isPartial: Bool { !exclude.isEmpty || !paths.isEmpty }

  public init(role: SyncRole, keyspace: KeyspaceName) {
    self.role = role
    self.keyspace = keyspace
  }

  /// Checks what either side requires of the other's hello.
  public func check(
    is role: SyncRole, of keyspace: KeyspaceName, kind ours: KeyspaceKind?
  ) throws(SyncProtocolError) {
    guard version == Hello.version else {
      throw SyncProtocolError(
        .unsupported, "protocol version \(version); this program speaks \(Hello.version)")
    }
    guard self.role == role else { throw .violation("both sides want to be the \(self.role)") }
    guard self.keyspace == keyspace else {
      throw .violation("the hello names keyspace \(self.keyspace), not \(keyspace)")
    }
    guard let theirs = kind, let ours, theirs != ours else { return }
    throw SyncProtocolError(
      .refused,
      "keyspace \(keyspace) is \(ours.word) on one side and \(theirs.word) on the other: use another keyspace"
    )
  }
}

extension KeyspaceKind {
  fileprivate var word: String {
    switch self {
    case .plain: "plain"
    case .directory: "a directory"
    }
  }
}

// MARK: Comparison

/// Sender to receiver: requests what is below some subtrees, which the .proto calls parts.
public struct Expand: Hashable, Sendable {
  public enum Mode: UInt8, Hashable, Sendable {
    /// Subtrees six levels below, or leaves; further down where these are few.
    case tree = 0
    /// Fingerprints of the entries.
    case entries = 1
    /// Keys and digests: those of entries in an ENTRIES response, or the lower bounds of subtrees in a TREE
    /// response.
    case keys = 2
  }

  /// How a KEYS response names entries.
  public enum KeyFormat: UInt8, Hashable, Sendable {
    /// Keys and digests, in `Frontier.keys`.
    case full = 0
    /// Keys alone, in `Frontier.packedKeys`.
    case packed = 1
    /// The same, with short keys for the pieces and pages of files.
    case short = 2
    /// As `packed`, without any pieces and pages. They have no fingerprints in the ENTRIES response either.
    case records = 3

    /// Whether `name`, from a response in this format, stands for `key`.
    func names(_ key: [UInt8], by name: [UInt8]) -> Bool {
      key == name || self == .short && key.starts(with: name) && ContentID.isShort(name)
    }
  }

  /// 1, 2, 3 … within a round.
  public var request: UInt64
  /// The request whose response has the subtrees or entries; 0 stands for Hello or SealResult, which have the root.
  public var source: UInt64
  public var mode: Mode
  /// Indices in the response to `source`, as ranges: rising, apart, none empty.
  public var runs: [Range<UInt32>]
  /// Requests whose responses will not be a source again; `source` may be among them.
  public var release: [UInt64]
  public var keyFormat = KeyFormat.full

  public init(request: UInt64, source: UInt64, mode: Mode, runs: [Range<UInt32>], release: [UInt64] = []) {
    self.request = request
    self.source = source
    self.mode = mode
    self.runs = runs
    self.release = release
  }
}

/// Receiver to sender: the response to the Expand of the same number. KEYS may take several messages,
/// with keys rising through all of them; the last one has `sizes`.
public struct Frontier: Hashable, Sendable {
  public var request: UInt64
  public var fingerprints: [UInt64]
  /// TREE: entries in each subtree; at most `MerkleTree.leafCapacity` means a leaf.
  public var counts: [UInt32]
  /// Results for each run of the request, in its order.
  public var sizes: [UInt32]
  public var keys: [KeyDigest]
  /// Replaces `keys` unless the request had `KeyFormat.full`.
  public var packedKeys: [UInt8] = []
  /// The indices of the keys that the receiver is about to expire.
  package var due: [UInt32] = []

  public init(
    request: UInt64, fingerprints: [UInt64] = [], counts: [UInt32] = [], sizes: [UInt32] = [],
    keys: [KeyDigest] = []
  ) {
    self.request = request
    self.fingerprints = fingerprints
    self.counts = counts
    self.sizes = sizes
    self.keys = keys
  }

  /// Moves `keys` to `packedKeys`, without their digests.
  mutating func packKeys(as format: Expand.KeyFormat) {
    guard format != .full, !keys.isEmpty else { return }
    var writer = PackedWriter()
    var previous: [UInt8] = []
    for entry in exchange(&keys, with: []) {
      writer.append(key: format == .short ? ContentID.shortened(entry.key) : entry.key, after: &previous)
    }
    packedKeys = writer.compressed
  }

  /// Decodes `packedKeys`. Each digest is `Digest.withheld`.
  package func unpackedKeys() throws(SyncProtocolError) -> [KeyDigest] {
    guard !packedKeys.isEmpty else { return [] }
    var reader = try PackedReader(compressed: packedKeys)
    var previous: [UInt8] = []
    var keys: [KeyDigest] = []
    var bytes = 0
    while !reader.isAtEnd {
      guard bytes < SyncLimits.keyBytesPerMessage else {
        throw SyncProtocolError(.limit, "frontier \(request) has over \(bytes) bytes of keys")
      }
      keys.append(KeyDigest(key: try reader.key(after: &previous), digest: .withheld))
      bytes += previous.count
    }
    return keys
  }

  /// Checks that this can be the response to `expand`: its number, and sizes for each run that account for the
  /// results. A response of keys in several messages is checked when the last has arrived.
  func check(respondsTo expand: Expand) throws(SyncProtocolError) {
    guard request == expand.request else {
      throw .violation("frontier \(request) has no request; \(expand.request) is open")
    }
    let results = expand.mode == .keys ? keys.count : fingerprints.count
    guard sizes.count == expand.runs.count, sizes.reduce(0, { $0 + Int($1) }) == results else {
      throw .violation("frontier \(request): the sizes of \(sizes.count) runs do not fit \(results) results")
    }
  }
}

public struct KeyDigest: Hashable, Sendable {
  public var key: [UInt8]
  public var digest: Digest

  public init(key: [UInt8], digest: Digest) {
    self.key = key
    self.digest = digest
  }
}

// MARK: Progress

/// Receiver to sender: operations are on a majority's disks, applied, and visible.
public struct Ack: Hashable, Sendable {
  /// Every operation up to this one is applied or counted as a conflict.
  public var ordinal: Ordinal
  /// The log index that applied it.
  public var index: LogIndex
  /// Operations of this session refused because the entry they replace had changed.
  public var conflicts: UInt64

  public init(ordinal: Ordinal, index: LogIndex, conflicts: UInt64) {
    self.ordinal = ordinal
    self.index = index
    self.conflicts = conflicts
  }
}

/// Receiver to sender, once for each last chunk: the content behind that patch.
public struct SealResult: Hashable, Sendable {
  public var index: LogIndex
  public var root: Digest
  public var entries: UInt64
  public var bytes: UInt64
  /// Whether `root` is the sender's.
  public var isEqual: Bool
  /// Salts the next comparison, which begins at `root`, if the roots differ.
  public var salt: UInt64
  public var conflicts: UInt64
  /// Set if this seal has published the session's draft, which ends the session.
  package var published: PublishedVersion?
  /// `nil` if no key of the content has a deadline.
  package var deadlines: DeadlineSummary?
  /// See `Hello.clock`.
  package var clock: KeyDeadline?
  /// Keys that the receiver had when the round began, and whose deadlines have passed.
  package var dueKeys: [[UInt8]] = []
  /// After the patch of a `PatchOffer`: the number of the last chunk that the receiver has made from it.
  package var lastSequence: UInt64 = 0

  public init(
    index: LogIndex, root: Digest, entries: UInt64, bytes: UInt64, isEqual: Bool, salt: UInt64,
    conflicts: UInt64
  ) {
    self.index = index
    self.root = root
    self.entries = entries
    self.bytes = bytes
    self.isEqual = isEqual
    self.salt = salt
    self.conflicts = conflicts
  }
}

// MARK: Adaptation

extension Exclusions {
  /// What a client asks the server to leave out. The client has expanded its braces.
  package init(requestedIn hello: Hello) throws(SyncProtocolError) {
    do {
      try self.init(expanded: hello.exclude)
      try checkSentBytes()
    } catch {
      throw .violation("exclude: \(error)")
    }
    guard !hello.paths.isEmpty else { return }
    do { selection = try PathSelection(hello.paths) } catch { throw .violation("paths: \(error)") }
  }
}
