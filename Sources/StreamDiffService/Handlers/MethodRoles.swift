import NIOCore
import StreamDiffCore
import StreamDiffFiles
import StreamDiffTransport
import StreamDiffWire

/// The role that each method requires. A server with certificates denies every method that is missing here.
enum MethodRoles {
  static let table: [String: AccessRule] = [
    "/grpc.health.v1.Health/Check": anyRole,
    "/grpc.health.v1.Health/Watch": anyRole,
    "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo": anyRole,
    "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo": anyRole,
    "/streamdiff.v1.Group/Status": anyRole,
    "/streamdiff.v1.Tuning/Get": .needs(Permission(.reader)),

    "/streamdiff.v1.KeyValue/Get": keyed(.reader) { try GetRequest(decoding: $0).keyspace },
    "/streamdiff.v1.KeyValue/Scan": keyed(.reader) { try ScanRequest(decoding: $0).keyspace },
    "/streamdiff.v1.KeyValue/Watch": keyed(.reader) { try WatchRequest(decoding: $0).keyspace },
    "/streamdiff.v1.KeyValue/Put": keyed(.writer) { try PutRequest(decoding: $0).keyspace },
    "/streamdiff.v1.KeyValue/PutExpiring": keyed(.writer) { try PutRequest(decoding: $0).keyspace },
    "/streamdiff.v1.KeyValue/Expire": keyed(.writer) { try ExpireRequest(decoding: $0).keyspace },
    "/streamdiff.v1.KeyValue/ExpireIf": keyed(.writer) { try ExpireIfRequest(decoding: $0).expire.keyspace },
    "/streamdiff.v1.KeyValue/Delete": keyed(.writer) { try DeleteRequest(decoding: $0).keyspace },
    "/streamdiff.v1.StreamDiff/Sync": .byOpening(permissions(forSync:)),

    "/streamdiff.v1.Files/Stat": keyed(.reader) { try StatRequest(decoding: $0).keyspace },
    "/streamdiff.v1.Files/List": keyed(.reader) { try ListRequest(decoding: $0).keyspace },
    "/streamdiff.v1.Files/Read": keyed(.reader) { try ReadRequest(decoding: $0).keyspace },

    // A report can end an alarm for the whole group, so a role in single keyspaces is not enough.
    "/streamdiff.v1.Backups/Report": .needs(Permission(.reader)),
    "/streamdiff.v1.Backups/Forget": .operatorAction {
      "status --forget-repository \(try BackupRequest(decoding: $0).backup.repository)"
    },

    "/streamdiff.v1.Group/ChangeMembers": .operatorAction(describe(memberChange:)),
    "/streamdiff.v1.Group/TransferLeadership": .operatorAction {
      "transfer-leader \(try TransferLeadershipRequest(decoding: $0).target.rawValue)"
    },
    "/streamdiff.v1.Group/Verify": .operatorAction { _ in "verify --group" },
    "/streamdiff.v1.Group/Scrub": .operatorAction { _ in "verify --deep" },
    "/streamdiff.v1.Group/Compact": .operatorAction { _ in "compact" },
    "/streamdiff.v1.Group/Heal": keyed(.writer) { try HealRequest(decoding: $0).keyspace },
    "/streamdiff.v1.Group/DropKeyspace": .operatorAction {
      let request = try DropKeyspaceRequest(decoding: $0)
      return "drop \(try KeyValueService.keyspace(request.keyspace))\(request.isDryRun ? " --dry-run" : "")"
    },
    "/streamdiff.v1.Zones/Drain": .operatorAction {
      let request = try DrainRequest(decoding: $0)
      return "member \(request.isUndrain ? "undrain" : "drain") --zone \(request.zone)"
    },
    "/streamdiff.v1.Tuning/Set": .operatorAction(describe(tuning:)),

    "/streamdiff.v1.Snapshots/List": anyRole,
    "/streamdiff.v1.Snapshots/Acquire": anyRole,
    "/streamdiff.v1.Snapshots/AcquireView": anyRole,
    "/streamdiff.v1.Snapshots/Renew": anyRole,
    "/streamdiff.v1.Snapshots/Release": anyRole,
    "/streamdiff.v1.Snapshots/Prove": keyed(.reader) { try GetRequest(decoding: $0).keyspace },
    "/streamdiff.v1.Snapshots/Read": keyed(.reader) { try ContentRequest(decoding: $0).keyspace },
    "/streamdiff.v1.Snapshots/Leases": .needs(Permission(.operator)),
    "/streamdiff.v1.Snapshots/Create": .operatorAction { _ in "snapshot create" },
    "/streamdiff.v1.Snapshots/Reset": .operatorAction { _ in "snapshot reset" },
    "/streamdiff.v1.Snapshots/Export": .operatorAction { _ in "snapshot export" },
    "/streamdiff.v1.Snapshots/Revoke": .operatorAction {
      "snapshot revoke \(try SnapshotRequest(decoding: $0).lease)"
    },
    "/streamdiff.v1.Snapshots/Delete": .operatorAction {
      "snapshot delete \(try SnapshotRequest(decoding: $0).index.rawValue)"
    },

    "/streamdiff.v1.Versions/Log": versions(.reader),
    "/streamdiff.v1.Versions/Diff": keyed(.reader) { try DiffRequest(decoding: $0).keyspace },
    "/streamdiff.v1.Versions/Revert": versions(.writer),
    "/streamdiff.v1.Versions/Tag": versions(.writer),
    "/streamdiff.v1.Versions/Discard": versions(.writer),
    // These can destroy published versions, so a writer's role is not enough.
    "/streamdiff.v1.Versions/Move": versionAction { "tag \($0.version) \($0.tag) --move" },
    "/streamdiff.v1.Versions/Rollback": versionAction { "rollback \($0.tag)" },
    "/streamdiff.v1.Versions/MoveInBatches": versionAction {
      "tag \($0.version) \($0.tag) --move, in batches"
    },
    "/streamdiff.v1.Versions/Untag": versionAction { "untag \($0.tag)" },
    "/streamdiff.v1.Versions/Keep": versionAction { "keep \($0.keep)" },
    "/streamdiff.v1.Versions/Amend": keyed(.operator) { try AmendRequest(decoding: $0).keyspace },

    "/streamdiff.v1.Rollout/Report": keyed(.reader) { try ReportRequest(decoding: $0).keyspace },
    "/streamdiff.v1.Rollout/Status": keyed(.reader) { try RolloutRequest(decoding: $0).keyspace },
    "/streamdiff.v1.Rollout/Forget": .keyspaceAction {
      let request = try ForgetRequest(decoding: $0)
      let words =
        ["rollout forget"] + (request.selection.isSilent ? ["--silent"] : [])
        + request.selection.names.sorted()
      return (try KeyValueService.keyspace(request.keyspace), words.joined(separator: " "))
    },
    "/streamdiff.v1.Rollout/Retry": .keyspaceAction {
      let request = try RetryRequest(decoding: $0)
      let channel = request.selection.channel.map { ["--channel '\($0)'"] } ?? []
      let words = ["rollout retry"] + channel + request.selection.names.sorted()
      return (try KeyValueService.keyspace(request.keyspace), words.joined(separator: " "))
    },
    "/streamdiff.v1.Rollout/AwaitRetry": keyed(.reader) { try ReportRequest(decoding: $0).keyspace },
    "/streamdiff.v1.Rollout/Collect": .needs(Permission(.node)),
    "/streamdiff.v1.Rollout/Share": .needs(Permission(.node)),

    "/streamdiff.v1.Migration/Status": .needs(Permission(.operator)),
    "/streamdiff.v1.Migration/Start": migration("start"),
    "/streamdiff.v1.Migration/StartWithOptions": migration("start"),
    "/streamdiff.v1.Migration/Cutover": migration("cutover"),
    "/streamdiff.v1.Migration/Rollback": migration("rollback"),
    "/streamdiff.v1.Migration/Finish": migration("finish"),

    "/streamdiff.v1.Mirror/Send": MirrorService.rule(.reader),
    "/streamdiff.v1.Mirror/Receive": MirrorService.rule(.writer),
    "/streamdiff.v1.Mirror/ReceiveAtomically": MirrorService.rule(.writer),
    "/streamdiff.v1.Mirror/ReceiveChannel": MirrorService.rule(.operator),
    "/streamdiff.v1.Mirror/Detach": .inKeyspace(.writer) { try MirrorMessage.Start(opening: $0).keyspace },

    // The CA's signature authorizes each record.
    "/streamdiff.v1.Tokens/Add": .needs(Permission(.node)),
    "/streamdiff.v1.Tokens/Roles": .needs(Permission(.node)),

    // A barred key gets the hello and a refusal, from which a removed member learns that it must stop.
    "/streamdiff.v1.Peer/Exchange": .nodeOrFormer { $0.mayGreet },
    "/streamdiff.v1.Peer/Succession": .nodeOrFormer { $0.mayAskSuccession },
    "/streamdiff.v1.Peer/Copy": .needs(Permission(.node)),
    "/streamdiff.v1.Peer/Patch": .needs(Permission(.node)),
  ]

  private static let anyRole = AccessRule.needs(Permission(.reader, in: .anyKeyspace))

  private static func keyed(_ role: AccessRole, _ name: @escaping @Sendable (ByteBuffer) throws -> String)
    -> AccessRule
  {
    .inKeyspace(role) { try KeyValueService.keyspace(try name($0)) }
  }

  private static func versions(_ role: AccessRole) -> AccessRule {
    keyed(role) { try VersionRequest(decoding: $0).keyspace }
  }

  private static func versionAction(_ describe: @escaping @Sendable (VersionRequest) -> String) -> AccessRule
  {
    .keyspaceAction {
      let request = try VersionRequest(decoding: $0)
      return (try KeyValueService.keyspace(request.keyspace), "version \(describe(request))")
    }
  }

  /// Leaves out the store's address, which has not been checked for a password yet.
  private static func migration(_ command: String) -> AccessRule {
    .operatorAction {
      let request = try MigrationRequest(decoding: $0)
      let flags = [
        (request.isDryRun, " --dry-run"), (request.acceptsLoss, " --accept-loss"),
        (request.isForced, " --force"),
      ]
      return "migrate \(command) --keyspace \(try KeyValueService.keyspace(request.keyspace))"
        + flags.filter(\.0).map(\.1).joined()
    }
  }

  private static func permissions(forSync message: ByteBuffer) throws -> (
    needed: [Permission], action: String?
  )? {
    guard message.readableBytes > 0 else { return nil }
    let opening: SyncMessage
    do { opening = try SyncMessage(decoding: message) } catch { throw GRPCStatus(mapping: error) }
    guard case .hello(let hello) = opening else {
      throw GRPCStatus(.invalidArgument, "the first message is not a hello")
    }
    let writes = hello.role == .sender && !hello.isCompareOnly
    let access = Permission(writes ? .writer : .reader, in: .keyspace(hello.governingKeyspace))
    let moving: [Permission] =
      writes && hello.publish?.movesTag == true ? [Permission(.operator, in: access.scope)] : []
    // A call that waits for its turn, or that has no root yet, publishes nothing.
    let movedTag = moving.isEmpty || hello.awaitsTurn || hello.root == nil ? nil : hello.publish?.tag
    let action = movedTag.map { "push --tag \($0) --move --keyspace \(hello.governingKeyspace)" }
    // Only a repair reads the state at a mark.
    return ((hello.mark == .zero ? [access] : [Permission(.node), access]) + moving, action)
  }

  private static func describe(memberChange message: ByteBuffer) throws -> String {
    let words: [String] =
      switch try ChangeMembersRequest(decoding: message) {
      case .add(let peers): ["add"] + peers.map { "\($0.node.rawValue)=\($0.address)" }
      case .promote(let nodes): ["promote"] + nodes.map { "\($0.rawValue)" }
      case .demote(let nodes): ["demote"] + nodes.map { "\($0.rawValue)" }
      case .remove(let nodes): ["remove"] + nodes.map { "\($0.rawValue)" }
      }
    return "member \(words.joined(separator: " "))"
  }

  private static func describe(tuning message: ByteBuffer) throws -> String {
    let request = try SetTuningRequest(decoding: message)
    var words = request.settings.map { "\($0.name)=\($0.value)" }
    words += request.reset.map { "--reset \($0)" }
    if !request.peer.isEmpty { words.append("--peer \(request.peer)") }
    return "tune \(words.joined(separator: " "))"
  }
}
