import StreamDiffCore
import StreamDiffTransport
import StreamDiffWire

/// `streamdiff.v1.Tokens`: replicates what `invite` has signed, and gives a new member its roles.
struct TokenService: Sendable {
  let replica: Replica
  /// `nil` without TLS.
  let keeper: TokenKeeper?
  let pool: ReadPool

  var router: RPCRouter {
    RPCRouter(["/streamdiff.v1.Tokens/Add": .unary(add), "/streamdiff.v1.Tokens/Roles": .unary(roles)])
  }

  @Sendable private func add(_ call: UnaryCall) {
    call.acknowledgeLater {
      let keeper = try requiredKeeper()
      let records = try TokenRecords(decoding: call.request).records
      let verifier = keeper.tls.tokenVerifier
      guard try await pool.run({ records.allSatisfy(verifier.isAuthentic) }) else {
        throw GRPCStatus(.invalidArgument, "a record is not signed by a CA that this member trusts")
      }
      try await replica.replicate(records)
      // A deletion must not come before the first save.
      guard records.contains(where: \.rule.isRevocation) else { return }
      _ = try await pool.run { keeper.refresh(from: replica) }
    }
  }

  @Sendable private func roles(_ call: UnaryCall) {
    call.respondLater {
      let keeper = try requiredKeeper()
      return try await pool.run {
        keeper.refresh(from: replica)
        return RolesResponse(text: try keeper.tls.rolesText())
      }
    }
  }

  private func requiredKeeper() throws -> TokenKeeper {
    guard let keeper else {
      throw GRPCStatus(.failedPrecondition, "this server has no TLS, and so no tokens")
    }
    return keeper
  }
}
