/// The body of the object `ledger`.
///
/// No storage changes two objects at once. A writer therefore adds a proposal before it swaps the head, and the token of the
/// next head decides which proposal holds. One whose writer has crashed or lost the race never takes effect.
///
///     features | generation | `HeadLedger` | list of (token | `HeadLedger`)
///
/// No head names the ledger, so the storage can withhold it or serve an older one. That lifts refusals, but moves no
/// channel. If it is damaged, a release fails, a rollback and a restore warn and go on, and a backup and a rebuild
/// replace it.
package struct StoredLedger: Hashable, Sendable {
  /// The ledger that holds if the next head has this token.
  struct Proposal: Hashable, Sendable {
    let token: UInt64
    var ledger: HeadLedger
  }

  /// That of the head that `base` describes.
  let generation: UInt64
  var base: HeadLedger
  /// The oldest first.
  var proposals: [Proposal] = []

  package init(_ base: HeadLedger, at head: RepositoryHead) {
    generation = head.generation
    self.base = base
  }

  /// The latest ledger that has taken effect up to this head.
  package func ledger(for head: RepositoryHead) -> HeadLedger {
    guard head.generation > generation else {
      var ledger = base
      if head.generation < generation { ledger.rewind(to: head) }
      return ledger
    }
    if let token = head.token(at: generation + 1) {
      return proposals.first { $0.token == token }?.ledger ?? base
    }
    // The head has forgotten that token, so the tags decide. Most proposals succeed.
    if let matching = proposals.last(where: { $0.ledger.tags == head.tags }) { return matching.ledger }
    if !head.tags.isEmpty, base.tags == head.tags { return base }
    return proposals.last?.ledger ?? base
  }

  /// Adds a proposal. The oldest ones give way, since their writers have most likely ended.
  package mutating func propose(_ ledger: HeadLedger, for next: RepositoryHead) {
    precondition(next.generation == generation + 1, "generation \(next.generation) follows \(generation)")
    let others = proposals.filter { $0.token != next.token }.suffix(RepositoryLimits.ledgerProposals - 1)
    proposals = others + [Proposal(token: next.token, ledger: ledger)]
    while proposals.count > 1, encoded.count > RepositoryLimits.ledgerBytes { proposals.removeFirst() }
  }

  /// Makes a change that holds whichever head comes next.
  mutating func amend(_ change: (inout HeadLedger) -> Void) {
    change(&base)
    for index in proposals.indices { change(&proposals[index].ledger) }
  }

  package var encoded: [UInt8] {
    var writer = FieldWriter()
    writer.requiredFeatures()
    writer.number(generation)
    base.write(to: &writer)
    writer.list(proposals) { proposal, writer in
      writer.number(proposal.token)
      proposal.ledger.write(to: &writer)
    }
    return writer.bytes
  }

  package init(decoding body: [UInt8]) throws(RepositoryError) {
    var reader = FieldReader(body[...], of: "the ledger")
    try reader.requiredFeatures()
    generation = UInt64(try reader.number("generation"))
    base = try HeadLedger.read(from: &reader)
    proposals = try reader.list("number of proposals", atMost: RepositoryLimits.ledgerProposals) {
      reader throws(RepositoryError) in
      Proposal(token: try reader.wideNumber(), ledger: try HeadLedger.read(from: &reader))
    }
    try reader.end()
  }
}
