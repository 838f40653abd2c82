import Dispatch
import Glibc
import StreamDiffCore
import Synchronization

/// Performs the actions of a `PushRoute` on one connection that offers a patch. `PushPatchReceiver` is the other side.
///
/// If the base equals the receiver's content, the `ChangeList` from it has what the first round would find. The deletion guard,
/// the counts and the patch then all come from that list. Otherwise the receiver says which files it has, the patch leaves
/// out the others, and the guard compares with the receiver, in a second call. The patch travels while it is encoded.
///
/// An interrupted push can continue with a partial patch too, because a half-written file still has its old record and
/// pieces.
final class PushPatchSender: Sendable {
  private struct Progress {
    /// The planned operations on files and keys, if the caller lists what is sent.
    var named: [PlannedOperation] = []
    /// The planned creations minus the planned deletions.
    var growth = 0
    /// New bytes that have not travelled.
    var reusedBytes = 0
    /// Whether the receiver's next patch message is an answer.
    var isAsking = false
  }

  /// What a partial patch brings.
  private struct Part {
    let footprint: PatchFootprint
    var omitted: Set<[UInt8]>
    /// Whether the patch changes nothing, and only makes the receiver write what it has restored.
    var isEmpty: Bool = false

    mutating func leaveToComparison(_ renames: [Renames.Link]) {
      omitted.formUnion(footprint.newNames(among: renames, outOfReachWithout: omitted))
    }
  }

  /// What a comparison with the receiver has found.
  private struct Verdict: Sendable {
    /// What it has compared; `nil` if it has found no slot.
    var position: KeyspacePosition?
    var renames: [Renames.Link] = []
    /// `nil` unless the receiver retains the base as an earlier version.
    var scope: VersionPatchScope?
    /// See `Plan.databaseFiles`.
    var databaseFiles: Set<[UInt8]> = []
  }

  /// Takes the differences of that comparison.
  private struct Plan: Differences {
    var scope: VersionPatchScope?
    /// The files that come from a release's baseline instead.
    let restored: Set<[UInt8]>?
    let sender: PushPatchSender
    /// The files of each SQLite database with a side file that changes. A partial patch might bring only some of them.
    var databaseFiles: Set<[UInt8]> = []

    mutating func add(_ operations: [PlannedOperation]) {
      for operation in operations where DirectoryKey.isRecord(operation.key) {
        guard let database = SQLiteUnit.database(ofSideFile: operation.key.dropLast()) else { continue }
        databaseFiles.formUnion(SQLiteUnit.members(of: database))
      }
      scope?.add(
        operations.filter { [restored] in restored?.contains(Array(DirectoryKey.path(of: $0.key))) != true })
      if sender.kind == .plain { sender.notePlan(operations) }
    }
  }

  private typealias Frame = RootPatchEncoder.Part

  /// Frames that are encoded and not yet sent: enough for encoding and sending to overlap.
  private static let waitingFrames = 2
  /// Bytes of a receiver's reason that are shown.
  private static let reasonBytes = 500
  /// The memory for the list of changes. It holds those of about 400 MB of new content in large files.
  private static let listBytes: Int = 8 << 20
  /// How long the second call may wait for a slot, which this session may be holding.
  private static let slotWait: Duration = .seconds(10)

  let offer: PatchOffer
  private let base: PushBase
  private let signed: Mutex<SignatureBase?> = Mutex(nil)
  private let source: any SyncSource
  private let kind: KeyspaceKind
  private let options: SenderOptions
  private let pool: ReadPool
  private let progress = Mutex(Progress())
  private let list: Mutex<ChangeList?> = Mutex(nil)
  private let answers: AsyncCondition<[UInt8]?> = AsyncCondition(nil)

  /// - Returns: `nil` if the session has no patch to offer.
  init?(source: any SyncSource, options: SenderOptions, pool: ReadPool) {
    guard let kind = options.kind, let base = options.base else { return nil }
    base.step(.scanned(source.tree.position, hasDeadlines: source.deadlineSummary != nil))
    guard base.action == .call(offersPatch: true) else { return nil }
    var offer = PatchOffer(
      base: base.restoredFiles?.root ?? base.signatures?.root ?? (base.content ?? source).tree.root)
    offer.keepsExtra = options.rules.deletions == .none
    // The comparison that follows the patch makes the deletions then.
    offer.sparesOthers = !options.rules.skipped.isEmpty
    offer.overwrites = options.overwrites
    offer.mayBePartial = kind == .directory && !base.isRough
    offer.mayUseVersion = !base.isRough
    offer.isRough = base.isRough
    self.offer = offer
    self.base = base
    self.source = source
    self.kind = kind
    self.options = options
    self.pool = pool
  }

  private var old: any SyncSource { base.content ?? signed.withLock { $0 } ?? source }

  /// - Returns: whether the message is the answer to a question, which the session's machine must not get.
  func takesAnswer(_ message: SyncMessage) -> Bool {
    guard case .rootPatch(let answer) = message, progress.withLock({ exchange(&$0.isAsking, with: false) })
    else {
      return false
    }
    answers.update { $0 = answer }
    return true
  }

  /// Takes a message of a receiver that has accepted the offer, up to its seal or its refusal.
  func receive(_ message: SyncMessage) {
    switch message {
    case .rootPatch(let reason):
      base.step(.unusable(.patchRefused(printable(Array(reason.prefix(Self.reasonBytes))))))
    case .ack: noteApplied(isSealed: false)
    case .sealResult(let result):
      options.resumeState.sent(result.lastSequence)
      noteApplied(isSealed: true)
    default: break
    }
  }

  private func noteApplied(isSealed: Bool) {
    base.step(.applied(isSealed: isSealed))
    let sent = progress.withLock { exchange(&$0, with: Progress()) }
    options.meter.reusedBytes.add(max(0, sent.reusedBytes))
    guard !sent.named.isEmpty else { return }
    options.onSend?(sent.named.filter { $0.change != .delete } + sent.named.filter { $0.change == .delete })
  }

  /// - Returns: `false` if the patch is incomplete, so that the session has to compare.
  /// - Throws: the refusals that a comparison would throw, and failures of the transport.
  func run(with receiver: Hello, over transport: any SyncTransport, _ adaptation: SenderAdaptation)
    async throws
    -> Bool
  {
    var part: Part?
    var verdict: Verdict?
    while true {
      switch base.action {
      case .ask:
        part = try await ask(over: transport)
        base.step(.answered(isWorthwhile: part != nil))
      case .judge(.base): base.step(try await judgeAgainstBase())
      case .judge(.receiver):
        let found = try await judge(against: receiver)
        verdict = found
        part?.omitted.formUnion(found.databaseFiles)
        part?.leaveToComparison(found.renames)
        let isWhole = kind == .plain
        base.step(
          .judged(
            root: found.position?.root, sparesEntries: isWhole && sparesEntries(of: found.position ?? .empty))
        )
      case .restore:
        part = try await restore(after: verdict, at: receiver, over: transport)
        base.step(.answered(isWorthwhile: part != nil))
      case .send:
        if kind == .directory { part.map(report) }
        return try await send(part, to: receiver, over: transport, adaptation)
      case .call, .wait, .compare: return false
      }
    }
  }

  private func send(
    _ scope: Part?, to receiver: Hello, over transport: any SyncTransport,
    _ adaptation: SenderAdaptation
  ) async throws -> Bool {
    adaptation.beginPatch()
    let (frames, input) = AsyncStream<Frame>.makeStream()
    let room = DispatchSemaphore(value: 0)
    for _ in 0..<Self.waitingFrames { room.signal() }
    input.onTermination = { _ in room.signal() }
    async let encoding: Void = encode(scope, for: receiver, into: input, room: room, adaptation)
    defer { input.finish() }
    for await frame in frames {
      if frame.isLast { try await options.beforeSeal?() }
      progress.withLock { $0.reusedBytes += frame.contentBytes - frame.bytes.count }
      for part in PatchStream.parts(of: frame.bytes) {
        guard base.action == .send else { return false }
        try await adaptation.sendPatchPart(of: part.count) {
          try await transport.send(PatchStream.message(part))
        }
        options.meter.payloadBytes.add(part.count)
        options.meter.plainBytes.add(part.count)
        options.meter.stage.advance(.sendingPatch, by: frame.contentBytes * part.count / frame.bytes.count)
        base.step(.sent(bytes: part.count))
      }
      room.signal()
    }
    do { try await encoding } catch {
      base.step(try failure(error))
      return false
    }
    try Task.checkCancellation()
    base.step(.written)
    options.meter.stage.begin(.waitingForDecoder)
    return true
  }

  /// A comparison handles a source that has changed or cannot be read, and does not need the base.
  private func failure(_ error: any Error) throws -> PushRoute.Event {
    try Task.checkCancellation()
    if let file = error as? FileError, file.code == .changed, let path = file.path {
      return .unusable(.patchFailed("\(path) was changed or damaged since it was last read"))
    }
    return .unusable(error as? Fallback ?? .patchFailed("\(error)"))
  }

  private func judgeAgainstBase() async throws -> PushRoute.Event {
    do {
      if let task = base.signatures?.task {
        let fetched = try await withTaskCancellationHandler {
          try await task.value
        } onCancel: {
          task.cancel()
        }
        signed.withLock { $0 = fetched }
      }
      try await reviewChanges()
    } catch {
      switch (error as? SyncLocalError)?.code {
      case .tooManyDeletions?, .inTheWay?: throw error
      default: return try failure(error)
      }
    }
    return .judged(root: old.tree.root, sparesEntries: sparesEntries(of: old.tree.position))
  }

  /// Whether the plan leaves entries of the compared content alone, which a whole patch would delete.
  private func sparesEntries(of compared: KeyspacePosition) -> Bool {
    // The receiver knows no other reason to keep an entry, such as a key outside the prefix of another database.
    let reachesSource = compared.entries + progress.withLock(\.growth) == source.tree.count
    return !(offer.keepsExtra || offer.sparesOthers || reachesSource)
  }

  /// Asks the receiver to take the base's files, and those of a release's baseline, from its earlier versions.
  /// - Returns: `nil` if a comparison is cheaper.
  private func restore(after verdict: Verdict?, at receiver: Hello, over transport: any SyncTransport)
    async throws -> Part?
  {
    var choice = try await pool.run { [self] in
      try? verdict?.scope?.choose(
        among: changes(), renames: verdict?.renames ?? [], excluding: options.rules.exclusions)
    }
    if let files = base.restoredFiles { choice?.leave(files.paths) }
    let fromBaseline = base.restoredFiles?.entries(for: receiver) ?? []
    guard choice != nil || !fromBaseline.isEmpty else { return nil }
    let asked = (fromBaseline + (choice?.restored ?? [])).sorted { KeyOrder.precedes($0.path, $1.path) }
    let held = try await held(among: asked, over: transport)
    let restored = PatchFootprint(fromBaseline.filter(held.contains))
    progress.withLock { $0.reusedBytes += restored.oldBytes(omitting: []) }
    if let choice = choice?.limited(to: held) {
      return Part(footprint: choice.changes, omitted: choice.omitted)
    }
    return restored.entries.isEmpty ? nil : Part(footprint: restored, omitted: [], isEmpty: true)
  }

  private func held(among entries: [PatchFootprint.Entry], over transport: any SyncTransport) async throws
    -> Set<PatchFootprint.Entry>
  {
    try await PatchQuestion.held(among: entries) { question in
      progress.withLock { $0.isAsking = true }
      try await transport.send(.rootPatch(question))
      return try await answers.waitUnlessCancelled { $0.take() }
    }
  }

  /// - Returns: `nil` if the files that the receiver has are not worth a patch.
  private func ask(over transport: any SyncTransport) async throws -> Part? {
    guard let footprint = try await pool.run({ [self] in try? PatchFootprint(from: old, to: source) }) else {
      return nil
    }
    // A kept base may have paths that this push excludes. The receiver does not know the patterns, and would delete them.
    let included = footprint.removing { options.rules.exclusions.contains($0) }
    let held = try await held(among: included.entries + included.unchanged, over: transport)
    let (omitted, resembles) = try await pool.run { [self] in
      var resembles = false
      let omitted = footprint.omissions(ofPushUnlessHeld: held) { others in
        let encoder = try? RootPatchEncoder(changes(), kind: kind, omitting: others)
        resembles = (try? encoder?.estimate()).map { $0.content > 0 && !$0.savesLittle } ?? false
        return resembles
      }
      let needed = try? footprint.unfinishedRenames(omitting: omitted, from: old, to: source)
      return (omitted.union(needed ?? []), resembles)
    }
    guard resembles || footprint.oldBytes(omitting: omitted) >= PatchFootprint.leastBytes else { return nil }
    return Part(footprint: footprint, omitted: omitted)
  }

  /// Tells the caller what a partial patch changes.
  private func report(_ part: Part) {
    let operations = part.footprint.entries.compactMap { entry -> PlannedOperation? in
      // A deletion that the receiver leaves to the next round, or does not make, is not reported here.
      let stays = offer.keepsExtra || offer.sparesOthers || DirectoryKey.isDirectory(entry.path)
      guard !part.omitted.contains(entry.path), !entry.isDeleted || !stays else { return nil }
      return PlannedOperation(
        key: DirectoryKey.record(entry.path), change: entry.isDeleted ? .delete : .put(valueBytes: 0),
        expectation: entry.before == nil ? .absent : .any)
    }
    options.onPlan?(1, operations)
    if options.onSend != nil { progress.withLock { $0.named = operations } }
  }

  /// Runs the deletion guard for the entire push, by a comparison with the receiver.
  private func judge(against receiver: Hello) async throws -> Verdict {
    var check = Comparison(previewing: options)
    // The source of a patch has no deadlines, and the session itself changes those of the receiver.
    check.carriesDeadlines = false
    check.controller.trace = nil
    check.controller.refusals = nil
    var settings = options.tuning.settings
    // Short keys, on every link.
    settings.delta = .always
    check.tuning = SessionTuning(settings)
    // The draft has passed the guard, and this call must not turn it on again.
    if receiver.draft == .resumed { check.rules.liftGuard() }
    let empty = Plan(
      scope: receiver.retainsBase ? VersionPatchScope(kind: kind) : nil, restored: base.restoredFiles?.paths,
      sender: self)
    return try await withThrowingTaskGroup(of: Verdict.self) { [check, base, source] group in
      defer { group.cancelAll() }
      group.addTask {
        let found = try await base.receiver.compare(source, check, into: empty)
        if let refusal = found.refusal { throw refusal }
        return Verdict(
          position: found.position.content, renames: found.renames.links, scope: found.differences.scope,
          databaseFiles: found.differences.databaseFiles)
      }
      group.addTask {
        repeat { try await Task.sleep(for: Self.slotWait) } while check.meter.peer != nil
        return Verdict(scope: empty.scope)
      }
      return try await group.next() ?? Verdict()
    }
  }

  /// Reports the operations that a whole patch will cause.
  private func notePlan(_ operations: [PlannedOperation]) {
    guard !operations.isEmpty else { return }
    options.onPlan?(1, operations)
    let deleted = operations.count { $0.change == .delete }
    let created = operations.count { $0.change != .delete && $0.expectation == .absent }
    progress.withLock { $0.growth += created - deleted }
    guard options.onSend != nil else { return }
    progress.withLock { $0.named += operations.filter { kind == .plain || DirectoryKey.isRecord($0.key) } }
  }

  /// The changes from the base to the source. Blocks.
  private func changes() throws -> ChangeList {
    if let known = list.withLock({ $0 }) { return known }
    let found = try ChangeList(from: old, to: source, hasOwnLayout: options.hasOwnLayout)
      .recorded(memoryBytes: Self.listBytes, space: options.spool)
    list.withLock { $0 = found }
    return found
  }

  /// Reports the plan of a whole patch, and runs the deletion guard on it.
  private func reviewChanges() async throws {
    let entries = old.tree.count
    options.rules.deletionGuard.endWaiver()
    var review = try await pool.run { [self] in
      var review = RoundReview(of: source, options, entries: entries)
      try changes().forEachBatch { notePlan(try review.sort($0, entries: entries).operations) }
      notePlan(review.finishSorting().operations)
      return review
    }
    var renames = try await review.findRenames(on: pool)
    try await review.judge(with: &renames, entries: entries, on: pool)
  }

  /// - Parameter room: signalled for each frame that may wait, and when `frames` has ended.
  private func encode(
    _ part: Part?, for receiver: Hello, into frames: AsyncStream<Frame>.Continuation,
    room: DispatchSemaphore, _ adaptation: SenderAdaptation
  ) async throws {
    defer { frames.finish() }
    try await pool.run { [self] in
      let changes = part?.isEmpty == true ? ChangeList(from: source, to: source) : try changes()
      var encoder = try RootPatchEncoder(changes, kind: kind, omitting: part?.omitted ?? [])
      if receiver.patchEffort == .quick { encoder.effort = { adaptation.patchEffort } }
      // The server encodes a smaller patch for the machines that need one.
      if base.isRough { encoder.effort = { .quick } }
      encoder.chooseLevel = { adaptation.patchLevel(atLeast: $0) }
      encoder.usesSpareCores = { adaptation.patchPace == .free }
      encoder.didPack = { adaptation.encoded(patchFrame: $0) }
      var wholeBytes: [[UInt8]: Int] = [:]
      encoder.didSendWhole = { wholeBytes[$0, default: 0] += $1 }
      defer { base.wholeBytes = wholeBytes }
      base.step(.encoding(contentBytes: encoder.header.putBytes))
      options.meter.stage.begin(.sendingPatch, of: UInt64(encoder.header.putBytes))
      try encoder.stream(onlyIfItPays: base.isUnproven) { frame in
        room.wait()
        if case .terminated = frames.yield(frame) { throw CancellationError() }
        // The session may end meanwhile, and no decision follows then.
        let deadline = ContinuousClock.now + .seconds(1)
        while !frame.isLast, adaptation.patchPace == .paused, .now < deadline { usleep(2000) }
      }
    }
  }
}
