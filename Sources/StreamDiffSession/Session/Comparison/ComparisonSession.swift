package import StreamDiffCore

/// One session of a `Comparison`. It is a sender that plans one round, and sends none of it.
package struct ComparisonSession: Sendable {
  struct Verdict: Sendable {
    var renames: Renames = Renames()
    var refusal: SyncLocalError?
    /// Whether the guard has ended the session before all differences were known.
    var hasStopped: Bool = false
  }

  /// Takes the findings of each connection.
  struct Collector: Sendable {
    /// Called at the receiver's hello.
    var begin: @Sendable () -> Void = {}
    var add: @Sendable ([PlannedOperation]) -> Void = { _ in }
    var conclude: @Sendable (Verdict) -> Void = { _ in }
  }

  package let source: any SyncSource
  package internal(set) var options: SenderOptions
  let detail: Comparison.Detail
  let collector: Collector

  init(of source: any SyncSource, _ question: Comparison, into collector: Collector = Collector()) {
    self.source = source
    self.collector = collector
    detail = question.detail
    options = SenderOptions(question.common)
    options.rules = question.rules
    options.controller = question.controller
    options.writer = question.writer
    options.publish = question.damageCheck
    options.deadlinesOwner = question.deadlinesOwner
    options.onCompare = { _ in collector.begin() }
  }

  package func run(over transport: any SyncTransport, pool: ReadPool) async throws -> SyncOutcome {
    try await SenderSession(
      source: source, transport: transport, options: options, pool: pool, answering: self
    )
    .run(opening: nil)
  }

  /// Compares with content in this process.
  package func run(against content: some SyncContent, pool: ReadPool) async throws -> SyncOutcome {
    var local = self
    local.options.adaptToInProcessTransport()
    return try await SyncSession.receiving(into: ComparedSink(compared: content), from: options, pool: pool) {
      try await local.run(over: $0, pool: pool)
    }
  }

  /// Takes the place of the `SendPlanner`.
  /// - Parameters:
  ///   - entries: how many the receiver holds.
  ///   - taken: called with the number of operations that leave the machine's queue.
  func review(
    _ work: AsyncStream<SendWork>, _ deadlines: SenderDeadlines, on pool: ReadPool,
    entries: @Sendable () -> Int, taken: @Sendable (Int) -> Void
  ) async throws {
    var open: RoundReview?
    do {
      for await case .plan(let planned, _) in work {
        var review = open.take() ?? RoundReview(of: source, options, entries: entries())
        let selected = try await deadlines.select(planned, round: 1, on: pool)
        review.countUncreated(among: planned, selected: selected)
        report(try review.sort(selected, entries: entries(), around: deadlines))
        taken(planned.count)
        open = review
      }
    } catch let error as SyncLocalError where error.isGuardRefusal {
      collector.conclude(Verdict(refusal: error, hasStopped: true))
      throw error
    }
    var review = open.take() ?? RoundReview(of: source, options, entries: entries())
    report(review.finishSorting())
    var verdict = Verdict(renames: try await review.findRenames(on: pool))
    do {
      try await review.judge(with: &verdict.renames, entries: entries(), on: pool)
    } catch let error as SyncLocalError where error.isGuardRefusal {
      verdict.refusal = error
    }
    collector.conclude(verdict)
    try Task.checkCancellation()
  }

  private func report(_ sorted: SortedOperations) {
    let operations = sorted.operations
    options.meter.count(planned: operations)
    if !operations.isEmpty { collector.add(operations) }
  }
}

extension SyncLocalError {
  fileprivate var isGuardRefusal: Bool { if case .tooManyDeletions = code { true } else { false } }
}
