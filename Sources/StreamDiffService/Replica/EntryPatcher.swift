import DequeModule
import StreamDiffCore
import StreamDiffReplica
import StreamDiffFiles
import Synchronization

/// Encodes the commands of one round of a push as patches for followers, before they are proposed.
///
/// The content that the round compared owns its patcher, so the view is released with that content.
final class EntryPatcher: Sendable {
  /// Bytes of keys that wait for their command. Further reads only make the base less exact.
  private static let maximumReadBytes = 8 << 20

  private struct Reads {
    /// Read since the last run.
    var open: [[UInt8]] = []
    var runs: Deque<(first: Ordinal, keys: [[UInt8]])> = []
    var bytes = 0
  }

  private let patches: MemberPatches
  private let base: StoredEntries
  private let reads = Mutex(Reads())
  private let selector: Mutex<BaseSelector>
  /// Carries `PatchedParts.share` from one batch to the next.
  private let lastShare: Atomic<Double> = Atomic(0)
  private let isActive = Atomic<Bool>(false)
  /// Whether the round's operations are made from a client's patch, so that finding their base costs nothing.
  private let isBaseKnown = Atomic<Bool>(false)
  /// The session's tunables, if its sender should use deltas.
  private let tuning: SessionTuning?

  init(_ patches: MemberPatches, base: StoredEntries, tuning: SessionTuning?) {
    let kind = base.keyspace.kind
    self.patches = patches
    self.base = base
    self.tuning = kind == .directory ? tuning : nil
    selector = Mutex(BaseSelector(kind: kind))
    if !patches.recipients(isBaseKnown: false).isEmpty { activate() }
  }

  /// Prepares for what a client's patch shows about the round's base. Call it before the round's first command.
  /// - Returns: `nil` if no follower would gain from that.
  func traceOrigins(in space: SpoolSpace) -> (any OriginTracer)? {
    guard !patches.recipients(isBaseKnown: true).isEmpty else { return nil }
    selector.withLock { $0.patch = PatchOrigins(store: PatchOrigins.store(in: space)) }
    isBaseKnown.store(true, ordering: .relaxed)
    return self
  }

  private var isSelecting: Bool { isActive.load(ordering: .relaxed) || isBaseKnown.load(ordering: .relaxed) }

  /// A nearby sender would send pieces in digest order and read nothing. Deltas reveal the base; see `BaseSelector`.
  private func activate() {
    guard !isActive.exchange(true, ordering: .relaxed) else { return }
    tuning?.suggest(
      Setting(name: Tunable.delta.rawValue, value: AdaptationSettings.DeltaChoice.always.rawValue))
  }

  /// Notes values that the session reads.
  func noteReads(of keys: [[UInt8]]) {
    guard isSelecting else { return }
    reads.withLock { reads in
      guard reads.bytes < Self.maximumReadBytes else { return }
      reads.open += keys
      reads.bytes += Self.bytes(of: keys)
    }
  }

  /// Assigns the reads so far to the run that begins with this operation.
  func noteRun(from first: Ordinal) {
    reads.withLock { reads in
      if !reads.open.isEmpty { reads.runs.append((first, exchange(&reads.open, with: []))) }
    }
  }

  private var recipients: Set<NodeID> {
    patches.recipients(isBaseKnown: isBaseKnown.load(ordering: .relaxed))
  }

  /// Chooses the base of a batch. Call it for one batch at a time, in order.
  /// - Returns: `nil` if no follower gains from a patch.
  func parts(of batch: OperationBatch) async -> PatchedParts? {
    let isWanted = !recipients.isEmpty
    if isWanted, !isSelecting { activate() }
    guard isSelecting else { return nil }
    let keys = takeReads(before: batch.firstOrdinal + UInt64(batch.operations.count))
    // After a failure the entry travels unpatched. The session's own reads report a damaged state.
    let references = try? await MemberPatches.encoders.run { [self] in
      try selector.withLock { selector in
        selector.noteReads(of: keys)
        return try selector.select(for: batch.operations, in: base)
      }
    }
    return isWanted
      ? references.map { PatchedParts(batch, against: $0, share: lastShare.load(ordering: .relaxed)) } : nil
  }

  /// Removes the next part, and queues its patch for the followers that gain from one.
  /// - Returns: the part, and the size of its patch if it has one.
  func queueFirst(of parts: inout PatchedParts, limit: Int) async throws -> (BatchPart, patchBytes: Int?) {
    let recipients = recipients
    let (rest, first) = try await MemberPatches.encoders.run { [self, parts] in
      var rest = parts
      let first = rest.removeFirst(limit: limit) { operations, references in
        guard !recipients.isEmpty, operations.bytes.count >= EntryPatchQueue.minimumBytes else { return nil }
        return try? EntryPatch.encode(operations, against: references, in: base)
      }
      return (rest, first)
    }
    parts = rest
    lastShare.store(rest.share, ordering: .relaxed)
    if let patch = first.patch { patches.add(patch, of: first.part.batch, for: recipients) }
    return (first.part, first.patch?.count)
  }

  private func takeReads(before end: Ordinal) -> [[UInt8]] {
    reads.withLock { reads in
      var keys: [[UInt8]] = []
      while let run = reads.runs.first, run.first < end { keys += reads.runs.removeFirst().keys }
      reads.bytes -= Self.bytes(of: keys)
      return keys
    }
  }

  private static func bytes(of keys: [[UInt8]]) -> Int { keys.reduce(0) { $0 + $1.count + 48 } }
}

extension EntryPatcher: OriginTracer {
  func noteRead(of key: [UInt8], _ value: RawSpan) {
    selector.withLock { $0.patch?.noteRead(of: key, value) }
  }

  func note(_ change: RootPatchChange) { selector.withLock { $0.patch?.note(change) } }

  func forgetOrigins() {
    selector.withLock { $0.patch = nil }
    isBaseKnown.store(false, ordering: .relaxed)
  }
}

extension ReplicaContent: DeltaObserver {
  package func noteDeltaReads(of keys: [[UInt8]]) { patcher?.noteReads(of: keys) }
}

/// A sink's link to the patcher of its current round.
final class SinkPatches: Sendable {
  private struct State {
    weak var patcher: EntryPatcher?
    var tuning: SessionTuning?
    var keyspace: KeyspaceRecord?
  }

  private let state = Mutex(State())

  var patcher: EntryPatcher? { state.withLock { $0.patcher } }

  /// The keyspace whose content the round compares. A drop gives its name to another.
  var keyspace: KeyspaceRecord? { state.withLock { $0.keyspace } }

  /// Lets later rounds ask their sender for deltas.
  func request(through tuning: SessionTuning) { state.withLock { $0.tuning = tuning } }

  /// Begins a round that compares `content`, and returns the content for its session to read.
  func beginRound(on content: ReplicaContent, of replica: Replica) -> ReplicaContent {
    var content = content.reportingDamage(to: replica.parts.status)
    // A patch cannot name a hidden keyspace as its base.
    if let patches = replica.memberPatches.withLock({ $0 }), let base = content.storedEntries,
      !base.keyspace.name.isHidden
    {
      content.patcher = EntryPatcher(patches, base: base, tuning: state.withLock { $0.tuning })
    }
    state.withLock { [content] in ($0.patcher, $0.keyspace) = (content.patcher, content.keyspace) }
    return content
  }
}
