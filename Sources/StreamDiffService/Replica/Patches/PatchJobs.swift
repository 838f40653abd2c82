import StreamDiffCore
import StreamDiffStorage

/// One patch that is to be encoded, or fetched from the leader.
struct PatchJob: Sendable {
  typealias Contents = @Sendable () throws -> (old: ReplicaContent, new: ReplicaContent)?

  enum Origin: Equatable, Sendable {
    /// A receiver or a member has asked for this patch.
    case request
    /// A round of a mirror. Only this member has its contents.
    case mirror
    /// A push to a keyspace without versions. The job has the only views of its contents.
    case push
    /// A publication that followers of the newest version watch.
    case publication
    /// A tag's move that followers watch.
    case move
    /// A version for new machines.
    case firstCopy
    /// The step of `PatchHistory` to the version that this entry has published.
    case step(LogIndex)
  }

  let id: UInt64 = .random(in: 0 ... .max)
  let keyspace: KeyspaceRecord
  let origin: Origin
  /// `nil` until the job has read its contents.
  var key: RootPatchCache.Key?
  /// The paths that the patch leaves out.
  var omitted: Set<[UInt8]> = []
  var due: ContinuousClock.Instant = .now
  /// If not, the job gives way to running pushes and to all other work.
  var isAwaited: Bool = true
  /// A first copy that no machine has asked for. It runs only while the server is idle.
  var isUnasked: Bool = false
  var wasInterrupted: Bool = false
  var isCancelled: Bool = false
  var prospect: PatchProspect = PatchProspect()
  let arrival: ContinuousClock.Instant = .now
  /// The size of the new values; `nil` until the job has compared its contents.
  var putBytes: Int?
  var target: QueuedEncoding.Target = QueuedEncoding.Target()
  /// Whether the job returns to the queue when its thread ends.
  var isDeferred: Bool = false
  /// The checksum of a quick patch in the cache, which this job replaces by a thorough one.
  var replacedPatch: CRC32C?
  let contents: Contents

  var lane: EncodingLane {
    EncodingLane(
      keyspace: keyspace.id, isPartial: !omitted.isEmpty, isStep: isStep, isFirstCopy: origin == .firstCopy,
      putBytes: putBytes)
  }
  var isStep: Bool { if case .step = origin { true } else { false } }

  var purpose: QueuedEncoding.Purpose {
    guard replacedPatch == nil else { return .history }
    return switch origin {
    case .request, .mirror: .request
    case .move: .channel
    case .publication: .newestVersion
    case .push, .step, .firstCopy: .history
    }
  }

  mutating func hurry() {
    due = min(due, .now)
    isAwaited = true
    isUnasked = false
  }
}

/// How a running job is getting on.
struct PatchProspect: Sendable {
  /// Rises with each read of the encoder.
  var steps: UInt64 = 0
  var wait: RootPatchWait = RootPatchWait()
  /// The start of the job's clock, which stands still while the job gives way.
  var start: ContinuousClock.Instant = .now
}

/// The patches of a replica: those that it has, and those that it is about to have.
struct PatchJobs: Sendable {
  /// The selections of one keyspace whose patches are encoded in advance, and those of all keyspaces.
  private static let maximumSelections: (each: Int, all: Int) = (4, 64)

  var cache: RootPatchCache
  var footprints: FootprintCache = FootprintCache()
  var firstCopies: FirstCopyDemand = FirstCopyDemand()
  var waiting: [PatchJob] = []
  var running: [PatchJob] = []
  var isStopped: Bool = false
  var lastShortage: ContinuousClock.Instant?
  /// Called when the cancelled jobs have released their views.
  var releases: [@Sendable () -> Void] = []
  /// What recent pulls have left out of each keyspace; the latest is last.
  private var selections: [(keyspace: UInt32, exclusions: Exclusions)] = []
  /// The number of receivers that wait for each patch.
  private var receivers: [RootPatchCache.Key: Int] = [:]
  private let created: ContinuousClock.Instant = .now

  init(cache: RootPatchCache) { self.cache = cache }

  var all: [PatchJob] { running + waiting }

  subscript(running id: UInt64) -> PatchJob? {
    get { running.first { $0.id == id } }
    set {
      guard let newValue, let index = running.firstIndex(where: { $0.id == id }) else { return }
      running[index] = newValue
    }
  }

  /// The jobs that may yet yield a patch for a receiver at `key.from`, running ones first.
  func jobs(towards key: RootPatchCache.Key, atMost length: Int) -> [PatchJob] {
    let own = all.filter { $0.keyspace.id == key.keyspace }
    guard !own.isEmpty else { return [] }
    let reached = cache.paths(startingLike: key, atMost: length - 1)
    return own.filter { job in
      guard let other = job.key else { return !key.isFirstCopy }
      return other.omitted == key.omitted && reached[other.from] != nil && (length > 1 || other.to == key.to)
    }
  }

  mutating func hurry(where isHurried: (PatchJob) -> Bool) {
    for index in waiting.indices where isHurried(waiting[index]) { waiting[index].hurry() }
    for index in running.indices where isHurried(running[index]) { running[index].hurry() }
  }

  /// Lets a first copy continue on a busy server.
  mutating func noteDemand(for key: RootPatchCache.Key) {
    for index in waiting.indices where waiting[index].key == key { waiting[index].isUnasked = false }
    for index in running.indices where running[index].key == key { running[index].isUnasked = false }
  }

  /// - Returns: `false` if the queue is full.
  mutating func add(_ job: PatchJob) -> Bool {
    if job.isStep {
      // It runs even if the cache has its patch, which it then saves.
      if let index = waiting.firstIndex(where: { $0.origin == job.origin }) {
        waiting[index].due = min(waiting[index].due, job.due)
      }
      if all.contains(where: { $0.origin == job.origin && !$0.isCancelled }) { return true }
    } else if let key = job.key, cache.knows(key) || all.contains(where: { $0.key == key && !$0.isCancelled })
    {
      return true
    }
    let queued = waiting.indices.filter { waiting[$0].lane.sharesQueue(with: job.lane) }
    // Most of the queue stays free for machines.
    if job.isUnasked, queued.count >= EncodingLane.maximumWaiting / 4 { return false }
    // Pushes in quick succession must not fill the queue.
    if queued.count >= EncodingLane.maximumWaiting / 2 { waiting[queued[0]].hurry() }
    guard queued.count < EncodingLane.maximumWaiting else { return false }
    waiting.append(job)
    return true
  }

  /// Moves the next job that may start to `running`.
  mutating func start() -> PatchJob? {
    shareSizes()
    let due = dueIndices
    let starting = QueuedEncoding.starting(
      among: due.map { queued(waiting[$0]) }, beside: running.map(\.lane))
    guard let first = starting.first else { return nil }
    var job = waiting.remove(at: due[first])
    job.prospect = PatchProspect()
    job.isDeferred = false
    running.append(job)
    return job
  }

  /// Moves a running job to the lane for its size.
  /// - Returns: `false` if the job has to wait for that lane.
  mutating func admit(_ id: UInt64, putBytes: Int) -> Bool {
    guard var job = self[running: id], job.putBytes == nil else { return true }
    job.putBytes = putBytes
    let others = running.filter { $0.id != id }.map(\.lane)
    job.isDeferred = !queued(job).mayContinue(before: dueIndices.map { queued(waiting[$0]) }, beside: others)
    self[running: id] = job
    return !job.isDeferred
  }

  /// Makes a running job start again later, in the background, and replace a quick patch.
  mutating func repeatThoroughly(_ id: UInt64, replacing patch: RootPatch) {
    guard var job = self[running: id] else { return }
    job.replacedPatch = patch.checksum
    job.due = .now + RootPatchKeeper.delay
    job.isAwaited = false
    job.isDeferred = true
    self[running: id] = job
  }

  /// Whether the cache has what a job was going to make.
  func hasResult(of job: PatchJob, for key: RootPatchCache.Key) -> Bool {
    cache.knows(key) && (job.replacedPatch == nil || cache[key]?.checksum != job.replacedPatch)
  }

  /// Notes that the thread of a job has ended.
  mutating func end(_ id: UInt64) {
    if let job = self[running: id], job.isDeferred, !job.isCancelled {
      let index = waiting.firstIndex { $0.arrival > job.arrival } ?? waiting.endIndex
      waiting.insert(job, at: index)
    }
    running.removeAll { $0.id == id }
  }

  /// The waiting jobs whose time has come. An interrupted job first has to end its former run.
  private var dueIndices: [Int] {
    waiting.indices.filter { waiting[$0].due <= .now && self[running: waiting[$0].id] == nil }
  }

  private func queued(_ job: PatchJob) -> QueuedEncoding {
    QueuedEncoding(
      lane: job.lane, arrival: job.arrival - created, putBytes: job.putBytes, target: job.target,
      isAwaited: job.isAwaited)
  }

  /// Spares a job the comparison that another has made for the same change.
  private mutating func shareSizes() {
    for job in all where job.putBytes != nil {
      for index in waiting.indices where waiting[index].key == job.key {
        waiting[index].putBytes = job.putBytes
      }
    }
  }

  mutating func addReceiver(of key: RootPatchCache.Key) { receivers[key, default: 0] += 1 }

  /// - Returns: whether that was the last one.
  mutating func removeReceiver(of key: RootPatchCache.Key) -> Bool {
    guard let count = receivers.removeValue(forKey: key) else {
      preconditionFailure("no receiver was added")
    }
    if count > 1 { receivers[key] = count - 1 }
    return count == 1
  }

  /// Updates the targets of waiting jobs, which are given by job id, and removes the jobs that no receiver needs.
  /// - Returns: the removed jobs.
  mutating func review(_ targets: [UInt64: QueuedEncoding.Target]) -> [PatchJob] {
    var dropped: [PatchJob] = []
    for var job in exchange(&waiting, with: []) {
      job.target = targets[job.id] ?? job.target
      let hasReceiver = job.key.flatMap { receivers[$0] } != nil
      if QueuedEncoding.isNeeded(for: job.purpose, target: job.target, hasReceiver: hasReceiver) {
        waiting.append(job)
      } else {
        dropped.append(job)
      }
    }
    return dropped
  }

  mutating func cancel(where isCancelled: (PatchJob) -> Bool) {
    for index in running.indices where isCancelled(running[index]) { running[index].isCancelled = true }
  }

  mutating func note(_ exclusions: Exclusions, in keyspace: UInt32) {
    selections.removeAll { $0.keyspace == keyspace && $0.exclusions == exclusions }
    let own = selections.indices.filter { selections[$0].keyspace == keyspace }
    if own.count == Self.maximumSelections.each { selections.remove(at: own[0]) }
    if selections.count == Self.maximumSelections.all { selections.removeFirst() }
    selections.append((keyspace, exclusions))
  }

  func selections(in keyspace: UInt32) -> [Exclusions] {
    selections.filter { $0.keyspace == keyspace }.map(\.exclusions)
  }
}
