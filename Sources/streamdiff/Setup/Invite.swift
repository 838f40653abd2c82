import ArgumentParser
import StreamDiffCore
import StreamDiffService
import StreamDiffTransport

struct Invite: AsyncParsableCommand {
  static let configuration = CommandConfiguration(
    commandName: "invite",
    abstract: "Issue, list or revoke tokens for machines, pipelines and people.",
    discussion: """
      Examples:
        sudo streamdiff invite site
        sudo streamdiff invite site --name web-1
        sudo streamdiff invite site --publish
        sudo streamdiff invite --operator --name alice
        sudo streamdiff invite --list
        sudo streamdiff invite --revoke web-1
        sudo streamdiff invite --member b.example.com
        sudo streamdiff invite --member west.example.com --learner

      Run it where `streamdiff init` ran. By default a token reads only NAME, lasts as long as the CA, and may be shared by \
      many machines. Standard output has only the token.

      The group replicates each grant and revocation, and the command returns when all members have it. Otherwise it names \
      those that lack the change, and exits with 2. Without a leader, --list warns that it may be incomplete, and \
      --revoke and --check need a full name.

      \(Exit.table)
      """)

  @Argument(
    help: ArgumentHelp("The keyspace. A token covers all of its channels.", valueName: "name"),
    transform: ChannelReference.parse)
  var target: ChannelReference?
  @Flag(help: "For a pipeline: also allow publish, rollback and the removal of previews in NAME.")
  var publish = false
  @Flag(name: .customLong("operator"), help: "For a person: allow everything, in all keyspaces.")
  var isOperator = false
  @Option(help: ArgumentHelp("What to call the token in lists, logs and history.", valueName: "label"))
  var name: String?
  @Option(
    help: ArgumentHelp(
      "The token's lifetime. Default: 365d with --publish or --operator, otherwise that of the CA.",
      valueName: "90d"))
  var validFor: TimeSpan?
  @Flag(help: "List the tokens and the members' keys, with their rights and expiry.") var list = false
  @Option(
    help: ArgumentHelp(
      "Revoke the token or key with this name or label. member-N is all keys of member N.", valueName: "label"
    ))
  var revoke: String?
  @Option(
    help: ArgumentHelp(
      "Replicate any pending changes, and check that all members agree on this token.", valueName: "label"))
  var check: String?
  @Option(
    help: ArgumentHelp(
      "Add a server to the group: print the line for its `init --join`, and wait.", valueName: "host"))
  var member: String?
  @Flag(help: "With --member: add a standby, which has all data and does not vote.") var learner = false
  @Option(
    help: ArgumentHelp(
      "Addresses for the token. Default: that of `init`, and the other members.", valueName: "host:port,…"))
  var server: String?
  @OptionGroup var location: SetupOption
  @Flag(help: "Print the result as one JSON object.") var json = false

  private var purpose: TokenPurpose? {
    isOperator ? .operating : target.map { publish ? .publishing($0.keyspace) : .deploying($0.keyspace) }
  }

  func validate() throws {
    guard
      [target != nil, isOperator, list, revoke != nil, check != nil, member != nil].count(where: \.self) == 1
    else {
      throw ValidationError("give exactly one of NAME, --operator, --list, --revoke, --check and --member")
    }
    if learner, member == nil { throw ValidationError("--learner needs --member") }
    if publish, target == nil { throw ValidationError("--publish needs NAME") }
    if publish, let target, target.description.contains(":") {
      throw ValidationError("a token cannot be limited to a channel: write \(target.keyspace)")
    }
    if purpose == nil, name != nil || validFor != nil {
      throw ValidationError("--name and --valid-for describe a new token")
    }
    if let name, !TokenName.isLabel(name) { throw ValidationError("--name is \(TokenName.labelRule)") }
    try validFor.map(Certs.check(lifetime:))
  }

  func run() async throws {
    do {
      let directory = try location.authorityDirectory()
      let issuer = TokenIssuer(directory)
      let named = try server.map(ServerOptions.addresses(in:))
      if list {
        return try await TokenInventory(of: directory, named: named).show(json: json)
      }
      // A new file would replace the rules that a running server has kept in memory, including its deny rules.
      guard try PathText.exists(issuer.rolesPath) || issuer.names(in: issuer.ledger()).isEmpty else {
        throw ClientFailure(
          .refused,
          "\(issuer.rolesPath) is missing: restore it, or create it empty, which ends the rights of all tokens"
        )
      }
      if let member {
        var replication = await TokenReplication(
          issuer, at: try MemberSurvey(of: directory, named: named).addresses)
        try await replication.synchronize()
        try await MemberInvitation(
          host: member, isLearner: learner, directory: directory, servers: named, location: location,
          json: json
        ).run()
      } else if let purpose {
        let survey = try await MemberSurvey(of: directory, named: named)
        try await survey.checkCertificates(at: named ?? [])
        let isUnused = try TokenInventory.isComplete(withoutServer: directory, named: named)
        try await issue(for: purpose, issuer, survey, isUnused: isUnused)
      } else {
        try await revokeOrCheck(in: directory, named: named)
      }
    } catch  where !(error is ValidationError) {
      throw Exit.because(of: error)
    }
  }

  private func issue(for purpose: TokenPurpose, _ issuer: TokenIssuer, _ survey: MemberSurvey, isUnused: Bool)
    async throws
  {
    var replication = await TokenReplication(issuer, at: survey.addresses)
    // The grant gets its record now, and the server stores that when it starts.
    let group = isUnused && survey.addresses.isEmpty ? [] : replication.records
    let (token, entry, missing) = try issuer.issue(
      for: purpose, label: name ?? purpose.defaultLabel,
      lifetime: validFor?.duration ?? purpose.defaultLifetime,
      servers: survey.publicAddresses, group: group)
    await replication.send(missing)
    if server != nil || survey.publicAddresses.count > 1 {
      await replication.noteAddresses(survey.publicAddresses, of: entry.name)
    }
    Output.protectSecret()
    if !json {
      Output.note(
        "\(entry.name) is \(entry.rights) \(Certificate.validity(until: entry.expiryTime)), and is shown only once:\n\n"
      )
      Output.print(token.text)
      Output.note("\n\(nextStep(for: purpose))\n")
    }
    let gaps = try await survey.gaps(for: entry.name, with: entry.rights)
    try finish("\(entry.name)", [("token", .string(token.text))] + entry.members, gaps, survey, replication)
  }

  private func nextStep(for purpose: TokenPurpose) -> String {
    switch purpose {
    case .deploying(let keyspace):
      "Run this on each machine, and paste the token:\n  sudo streamdiff deploy \(target?.description ?? "") /srv/\(keyspace) --service"
        + "\nAn installed service switches to the channel in this command. It keeps its flags."
        + "\nWithout root or systemd, leave out sudo and --service, and name a directory that you can write to."
    case .publishing(let keyspace):
      "Store it as the pipeline's secret variable STREAMDIFF_TOKEN, and run:\n  streamdiff publish ./public \(keyspace)"
    case .operating: "Run this on the operator's computer, and paste the token:\n  streamdiff login"
    }
  }

  private func revokeOrCheck(in directory: String, named: [ServerAddress]?) async throws {
    let text = revoke ?? check ?? ""
    let issuer = TokenIssuer(directory)
    var inventory = try await TokenInventory(of: directory, named: named)
    let names = try await inventory.find(text, location: location)
    if revoke != nil {
      // The revocation of a token must not wait for a server that does not answer.
      if names[0].node != nil { try await MemberSurvey(of: directory, named: named).checkUnused(names) }
      try issuer.revoke(names)
    }
    let survey = try await MemberSurvey(of: directory, named: named)
    var replication = await TokenReplication(issuer, at: survey.addresses, known: inventory.group)
    try await replication.synchronize()
    let roles = try issuer.ledger().roles
    var gaps: [MemberSurvey.Gap] = []
    var isRevoked = true
    for name in names {
      let rights = roles.rights(of: name.identity)
      let found = try await survey.gaps(for: name, with: rights)
      gaps += found.filter { gap in !gaps.contains { $0.member == gap.member } }
      isRevoked = isRevoked && rights.isLockedOut
      guard !json, found.isEmpty else { continue }
      let state = rights.isLockedOut ? "revoked" : "\(rights)"
      Output.print(revoke != nil ? "revoked \(name)" : "all members agree on \(name): \(state)")
    }
    if revoke != nil, names.count == 1, names[0].isPattern { try warnIfUnrecorded(names[0], by: issuer) }
    let name = names.count == 1 ? "\(names[0])" : text
    try finish(name, [("name", .string(name)), ("revoked", .bool(isRevoked))], gaps, survey, replication)
  }

  /// A member that nobody has invited has its key from elsewhere, and the pattern does not cover that.
  private func warnIfUnrecorded(_ pattern: TokenName, by issuer: TokenIssuer) throws {
    let records = try issuer.ledger().records
    guard !records.contains(where: { $0.rule.isListing && $0.rule.name.node == pattern.node }) else { return }
    Output.complain(
      "warning: no key of \(pattern.label) is on record, and only keys from `invite --member` are revoked: to lock out a "
        + "certificate from `streamdiff certs` or another CA, deny its name in each member's roles.conf")
  }

  private func finish(
    _ name: String, _ members: [(String, JSON)], _ gaps: [MemberSurvey.Gap], _ survey: MemberSurvey,
    _ replication: TokenReplication
  ) throws {
    let lacking = gaps.map { JSON.object([("member", .string($0.member)), ("reason", .string($0.reason))]) }
    let isReplicated = replication.records != nil && replication.failure == nil
    let outcome: [(String, JSON)] = [("lacking", .array(lacking)), ("replicated", .bool(isReplicated))]
    if json { Output.print(JSON.object(members + outcome).text) }
    try survey.report(
      gaps, unreplicated: replication.failure,
      check: location.hint(["invite", "--check", name] + (server.map { ["--server", $0] } ?? [])))
  }
}
