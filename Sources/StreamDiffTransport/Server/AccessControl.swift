import Logging
package import NIOCore
package import StreamDiffCore
import StreamDiffWire

/// What a method requires of its callers.
package enum AccessRule: Sendable {
  case needs(Permission)
  /// The role `node`, or a caller that has lost it and for which the function returns `true`.
  case nodeOrFormer(@Sendable (Caller) -> Bool)
  /// The role, in the keyspace that the request names.
  case inKeyspace(AccessRole, @Sendable (ByteBuffer) throws -> KeyspaceName)
  /// The permissions that the stream's opening message requires. The function returns `nil` for a heartbeat before it. `action`
  /// describes an operator's request for the log.
  case byOpening(@Sendable (ByteBuffer) throws -> (needed: [Permission], action: String?)?)
  /// The role `operator`. The function describes the request for the log.
  case operatorAction(@Sendable (ByteBuffer) throws -> String)
  /// The role `operator` in one keyspace. The function names it, and describes the request for the log.
  case keyspaceAction(@Sendable (ByteBuffer) throws -> (KeyspaceName, action: String))
}

/// Authorizes every call of a server that has certificates, before a handler sees its request.
package final class AccessControl: Sendable {
  /// A call that has passed the checks of its headers.
  struct Admission {
    let caller: Caller
    /// The rule that still has to see the request.
    var pending: AccessRule?
  }

  let credentials: TLSCredentials
  private let rules: [String: AccessRule]

  /// - Parameter rules: by method path. A method without a rule is denied.
  package init(credentials: TLSCredentials, rules: [String: AccessRule]) {
    self.credentials = credentials
    self.rules = rules
  }

  /// - Parameters:
  ///   - isServed: whether the method has a handler. A caller with any role may learn that it has none.
  ///   - sender: the other end of the connection.
  func admit(_ head: GRPCRequestHead, isServed: Bool, from sender: Caller, at host: String) throws(GRPCStatus)
    -> Admission
  {
    if sender.identity == nil { credentials.log.countCleartextCall() }
    let caller = try caller(of: head, from: sender, at: host)
    let rule = rules[head.path]
    var admission = Admission(caller: caller, pending: rule)
    var needed = Permission(.reader, in: .anyKeyspace)
    switch rule {
    case .needs(let permission):
      needed = permission
      admission.pending = nil
    case .nodeOrFormer(let isAdmitted):
      if isAdmitted(caller) { return Admission(caller: caller) }
      needed = Permission(.node)
    case .inKeyspace(let role, _):
      // Most callers have their role everywhere, and their requests need not be decoded twice.
      let everywhere = [Permission(role), Permission(role, in: .keyspace(.reserved))]
      if everywhere.allSatisfy(caller.rights.allows) { return Admission(caller: caller) }
      needed = Permission(role, in: .anyKeyspace)
    case .byOpening: break
    case .operatorAction: needed = Permission(.operator)
    case .keyspaceAction: needed = Permission(.operator, in: .anyKeyspace)
    case nil: if isServed { throw denial("no role allows \(caller) to call \(head.path)", at: host) }
    }
    try require(needed, of: caller, for: head.path, at: host)
    return admission
  }

  /// Applies the pending rule to a message of the call.
  func check(_ message: ByteBuffer, _ admission: inout Admission, path: String, at host: String)
    throws(GRPCStatus)
  {
    var needed: [Permission] = []
    var action: String?
    do {
      switch admission.pending {
      case nil, .needs, .nodeOrFormer: break
      case .inKeyspace(let role, let keyspace):
        needed = [Permission(role, in: .keyspace(try keyspace(message)))]
      case .byOpening(let permissions):
        guard let found = try permissions(message) else { return }
        needed = found.needed
        action = found.action
      case .operatorAction(let describe): action = try describe(message)
      case .keyspaceAction(let describe):
        let (keyspace, text) = try describe(message)
        needed = [Permission(.operator, in: .keyspace(keyspace))]
        action = "\(text.prefix(300)) --keyspace \(keyspace)"
      }
    } catch {
      throw error as? GRPCStatus ?? (error as? WireError).map { GRPCStatus($0) }
        ?? GRPCStatus(.invalidArgument, "\(error)")
    }
    for permission in needed { try require(permission, of: admission.caller, for: path, at: host) }
    if let action = action.map({ printable($0.utf8.prefix(500)) }) {
      credentials.log.logger.notice("operator request by \(admission.caller.name) from \(host): \(action)")
    }
    admission.pending = nil
  }

  /// A forwarded identity gets the rights that this server's own roles file gives it.
  private func caller(of head: GRPCRequestHead, from sender: Caller, at host: String) throws(GRPCStatus)
    -> Caller
  {
    guard head.metadata[Caller.header] != nil else { return sender }
    try require(Permission(.node), of: sender, for: "forwarding an identity", at: host)
    // A name that arrives in cleartext proves nothing, and must not appear in the log as if it did.
    guard sender.identity != nil else { return sender }
    let bytes = head.metadata.binary(Caller.header) ?? []
    if bytes == Caller.anonymous {
      return credentials.files.mode == .optional ? .unrestricted : .unauthenticated
    }
    guard let identity = CallerIdentity(encoded: bytes) else {
      throw denial("\(sender) forwarded a malformed identity", at: host)
    }
    return Caller(identity, roles: credentials.roles)
  }

  private func require(_ permission: Permission, of caller: Caller, for action: String, at host: String)
    throws(GRPCStatus)
  {
    if caller.rights.allows(permission) { return }
    if let revocation = caller.revocation { throw denial(revocation, at: host) }
    let isLimited =
      permission.scope == .allKeyspaces && caller.rights.allows(Permission(permission.role, in: .anyKeyspace))
    let need = "\(caller) needs \(permission)\(isLimited ? " in all keyspaces" : "")"
    var status = denial("\(need) for \(printable(action.utf8.prefix(200)))", at: host)
    // The log names the method. The caller knows its own request, and a person has typed a command instead.
    if action.hasPrefix("/") { status.message = "permission denied: \(need)" }
    if permission.role == .operator { status.reason = .needsOperator }
    if permission.role == .writer { status.reason = .needsWriter }
    throw status
  }

  private func denial(_ reason: String, at host: String) -> GRPCStatus {
    credentials.log.refused(.call, "denied a call from \(host): \(reason)")
    return GRPCStatus(.permissionDenied, "permission denied: \(reason)")
  }
}
