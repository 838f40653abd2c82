import Logging
import StreamDiffCore
import StreamDiffStorage
import StreamDiffStores
import StreamDiffFiles
import StreamDiffWire

/// `migrate start`: begins a migration, adds to its plan, changes its store's address, or resumes it.
///
/// It refuses a second migration of the same keys only if their addresses share an endpoint and a database. It cannot
/// detect aliases of a host, or another group's migration.
struct MigrationStart {
  /// Each takes a thread, about 30 descriptors and up to 100 MiB on the leader.
  private static let maximumRunning = 4
  /// Leaves room in the control record for the store's identity.
  private static let maximumPlanBytes = 4 << 10

  let host: MigrationHost
  let keyspace: MigratingKeyspace
  let request: MigrationRequest
  /// Takes a manual snapshot.
  let snapshot: @Sendable () async throws -> LogIndex

  func run() async throws -> MigrationStatus {
    let plan = try checkedPlan()
    let record = keyspace.record
    if record == nil, let reason = DisguisedRecord.refusal(of: keyspace.name) {
      throw GRPCStatus(.failedPrecondition, reason)
    }
    if let record, record.suspension == nil, plan == record.plan, !request.isDryRun {
      return host.status(of: keyspace.name, record)
    }
    return try await host.environment.withStore(plan) { store in
      let description = try await store.preflight()
      var notes = description.warnings
      do { notes += try await store.review() } catch let error as StoreError
        where error.code == .full && record != nil && record?.suspension == nil
      {
        notes.append(error.detail)
      }
      if record == nil { try await checkNew(plan, store) }
      let newAddress = try await addressChange(of: record, to: plan, store)
      if request.isDryRun {
        var status = try await dryRun(plan, record, against: description.product)
        status.notes += notes
        return status
      }
      if let record {
        notes += try await change(record, to: plan, newAddress, store)
      } else {
        try await begin(plan)
      }
      // The status should show a failure of the first fence.
      let deadline = ContinuousClock.now + .seconds(3)
      while let progress = host.coordinator(of: keyspace.name)?.progress, progress.link == nil,
        progress.problem == nil, .now < deadline
      {
        try await Task.sleep(for: .milliseconds(10))
      }
      var status = host.status(of: keyspace.name, try keyspace.existingRecord())
      status.notes = notes + status.notes
      return status
    }
  }

  private func dryRun(_ plan: MigrationPlan, _ record: MigrationRecord?, against product: String) async throws
    -> MigrationStatus
  {
    // The survey counts the excluded keys too, so that a pattern that is too wide shows.
    var unfiltered = plan
    unfiltered.excluded = []
    let survey = try await host.environment.withStore(unfiltered) {
      try await StoreSurvey(of: $0, keyspace, plan)
    }
    var status = survey.status(of: record)
    status.notes = ["Dry run against \(product): \(survey). Nothing was changed."] + survey.census.remedies
    return status
  }

  /// The requested plan, with the address in its usual spelling and the options that the migration already has.
  private func checkedPlan() throws -> MigrationPlan {
    guard var plan = request.plan else { throw GRPCStatus(.invalidArgument, "a migration needs a plan") }
    let address = try StoreAddress(plan.store)
    plan.store = address.description
    guard plan.skipped.allSatisfy({ $0.count > plan.prefix.count || !plan.prefix.starts(with: $0) }) else {
      throw GRPCStatus(.invalidArgument, "--skip leaves out every key of the prefix")
    }
    if let fault = plan.fault ?? address.fault(of: plan) { throw GRPCStatus(.invalidArgument, fault) }
    if let record = keyspace.record {
      guard !record.isFinished else {
        throw refusal("has moved to \(record.plan.store): drop it before you migrate into it again")
      }
      guard (try? StoreAddress(record.plan.store))?.kind == address.kind, plan.origin == record.plan.origin,
        plan.prefix == record.plan.prefix
      else {
        throw refusal(
          "is already migrating \(record.plan.origin == .store ? "from" : "to") \(record.plan.store) with the prefix "
            + "'\(printable(record.plan.prefix))': repeat those options, or finish that migration")
      }
      plan = record.plan.adding(plan)
      plan.store = address.description
      if let fault = plan.fault { throw GRPCStatus(.invalidArgument, fault) }
    }
    guard
      (plan.skipped + plan.excluded).reduce(plan.store.utf8.count + plan.prefix.count, { $0 + 4 + $1.count })
        <= Self.maximumPlanBytes
    else {
      throw GRPCStatus(
        .invalidArgument,
        "the address and the prefixes\(plan.excluded.isEmpty ? "" : " and patterns") take more than \(Self.maximumPlanBytes) bytes"
      )
    }
    return plan
  }

  private func checkNew(_ plan: MigrationPlan, _ store: any ExternalStore) async throws {
    let running = keyspace.replica.store.controls.migrations.filter { !$0.record.isFinished }
    guard running.count < Self.maximumRunning else {
      throw refusal("has to wait: a group runs at most \(Self.maximumRunning) migrations at once")
    }
    try checkSharesNoKeys(plan)
    let kind = keyspace.replica.store.keyspace(named: keyspace.name)?.kind
    guard kind != .directory else { throw refusal("holds a directory, and only plain keyspaces can migrate") }
    guard !keyspace.replica.store.isVersioned(keyspace.name) else {
      throw refusal("is versioned, so it cannot be migrated: use another keyspace")
    }
    guard kind != nil || plan.origin == .store else {
      throw GRPCStatus(missing: keyspace.name)
    }
    if let refusal = try await refusalOfContent(plan) { throw refusal }
    if let reason = plan.refusal(ofDeadlinesIn: keyspace.name), try await hasDeadlines() {
      throw GRPCStatus(.failedPrecondition, reason)
    }
    var next: StoreCursor? = plan.origin == .group ? .start : nil
    while let cursor = next {
      let page = try await store.scan(from: cursor)
      if let key = page.records.first?.key {
        throw GRPCStatus(
          .failedPrecondition,
          "\(plan.store) is not empty: it has the key \(printable(key.prefix(200))); delete the keys, or choose another --prefix"
        )
      }
      next = page.next
    }
  }

  private func hasDeadlines() async throws -> Bool {
    try await host.environment.pool.run { [keyspace] in
      let view = try keyspace.replica.view()
      guard let index = view.deadlineIndex(of: keyspace.name) else { return false }
      return try !view.digests(in: index.deadlines, ranges: [([], nil)], limit: 1).isEmpty
    }
  }

  private func addressChange(of record: MigrationRecord?, to plan: MigrationPlan, _ store: any ExternalStore)
    async throws -> StoreAddressChange?
  {
    guard let record, plan.store != record.plan.store else { return nil }
    try checkSharesNoKeys(plan)
    return try await StoreAddressChange(
      to: store, of: record, in: keyspace, acceptsLoss: request.acceptsLoss || request.isDryRun)
  }

  private func checkSharesNoKeys(_ plan: MigrationPlan) throws {
    for (other, record) in keyspace.replica.store.controls.migrations
    where other != keyspace.name && !record.isFinished && Self.sharesKeys(record.plan, plan) {
      throw refusal("would share keys of the store with the migration of \(other): choose another --prefix")
    }
  }

  /// Addresses with a common endpoint name the same store, unless they name two databases, or two services of the same
  /// Sentinels.
  private static func sharesKeys(_ running: MigrationPlan, _ new: MigrationPlan) -> Bool {
    guard let first = try? StoreAddress(running.store), let second = try? StoreAddress(new.store),
      first.service == second.service, first.database == second.database,
      !Set(first.endpoints).isDisjoint(with: second.endpoints)
    else { return false }
    var new = new
    new.store = running.store
    return running.overlaps(new)
  }

  /// Refuses keys of the group that the migration would delete or leave behind.
  private func refusalOfContent(_ plan: MigrationPlan) async throws -> GRPCStatus? {
    let key: [UInt8]? = try await host.environment.pool.run { [keyspace] in
      let view = try keyspace.replica.view()
      guard let record = view.keyspace(named: keyspace.name) else { return nil }
      let allowed = plan.origin == .group ? [plan.prefix] + plan.skipped : []
      var next: [UInt8]? = []
      while let start = next.take() {
        let limit = plan.excluded.isEmpty ? 1 : 1024
        for key in try view.digests(in: record, ranges: [(start, nil)], limit: limit).map(\.key) {
          if let prefix = allowed.first(where: { key.starts(with: $0) }) {
            next = StoreScope(prefix: prefix).end
            break
          }
          guard plan.origin == .group, plan.skips(key) else { return key }
          next = key + [0]
        }
      }
      return nil
    }
    guard let key else { return nil }
    return plan.origin == .store
      ? refusal("is not empty: choose another --keyspace, or drop it")
      : refusal(
        "has the key \(printable(key.prefix(200))) outside the prefix: shorten --prefix, or leave it behind with --skip"
      )
  }

  private func begin(_ plan: MigrationPlan) async throws {
    var random = SystemRandomNumberGenerator()
    let record = MigrationRecord(id: MigrationID(using: &random), plan: plan, home: host.environment.home)
    try await host.paused(keyspace.name) {
      let epoch = try await keyspace.commit(.start(record), epoch: .zero)
      // A client may have written between the first check and the start.
      guard let refusal = try await refusalOfContent(plan) else { return }
      try await keyspace.commit(.finish, epoch: keyspace.commit(.suspend(.storeAbandoned), epoch: epoch))
      throw refusal
    }
    keyspace.log(
      .notice, "started \(plan.origin == .store ? "from" : "to") \(plan.store) with id \(record.id)")
  }

  /// - Returns: notes for the operator.
  private func change(
    _ record: MigrationRecord, to plan: MigrationPlan, _ newAddress: StoreAddressChange?,
    _ store: any ExternalStore
  )
    async throws -> [String]
  {
    var notes: [String] = []
    var record = record
    if newAddress?.losesWrites == true {
      // Only a resume gives up the proof, and it takes a snapshot first.
      try await host.paused(keyspace.name) {
        try await keyspace.commit(.suspend(.storeReplaced), epoch: keyspace.existingRecord().epoch)
      }
      record = try keyspace.existingRecord()
    }
    if record.suspension != nil, record.owner == .store {
      let survey = try await StoreSurvey(of: store, keyspace, plan)
      // In a store that went back in time, a key that the group lacks may be one whose deletion was lost.
      let revived = record.suspension == .storeReplaced && record.stage != .copy ? survey.onlyInStore : 0
      guard request.acceptsLoss || survey.onlyInGroup + survey.different + revived == 0 else {
        throw refusal(
          "would lose data: \(survey). --accept-loss makes the group follow the store; "
            + "`streamdiff migrate rollback --accept-loss` keeps the group's copy instead")
      }
      notes.append(
        "Resumed: \(survey). Snapshot \(try await snapshot().rawValue) keeps the group's former copy.")
    } else if record.suspension != nil, !request.acceptsLoss {
      // The group may be an old clone, or may have taken over before its first copy was complete.
      let survey = try await StoreSurvey(of: store, keyspace, plan)
      let overwritten = record.suspension == .storeReplaced ? survey.different : 0
      guard survey.onlyInStore + overwritten == 0 else {
        throw refusal(
          "would \(survey.onlyInStore > 0 ? "delete keys from" : "overwrite keys in") the store: \(survey). --accept-loss makes the store follow the group; "
            + "`streamdiff migrate finish` leaves the store as it is")
      }
    }
    try await host.paused(keyspace.name) {
      try await newAddress?.commit()
      var epoch = try keyspace.existingRecord().epoch
      if plan.skipped != record.plan.skipped {
        epoch = try await keyspace.commit(.skip(plan.skipped), epoch: epoch)
      }
      if plan.excluded != record.plan.excluded || plan.movesDeadlines != record.plan.movesDeadlines {
        epoch = try await keyspace.commit(
          .amend(excluded: plan.excluded, movesDeadlines: plan.movesDeadlines), epoch: epoch)
      }
      guard record.suspension != nil else { return }
      try await keyspace.commit(
        .resume(host.environment.home, acceptsLoss: request.acceptsLoss), epoch: epoch)
      keyspace.log(.notice, "resumed")
    }
    return notes
  }

  private func refusal(_ predicate: String) -> GRPCStatus {
    GRPCStatus(.failedPrecondition, "keyspace \(keyspace.name) \(predicate)")
  }
}
