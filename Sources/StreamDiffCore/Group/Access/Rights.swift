/// A set of methods that a caller may use.
package enum AccessRole: String, CaseIterable, Sendable {
  case reader, writer, `operator`, node

  /// This role and those that it includes. A node can read everything through a repair, so it is a reader too.
  var included: Set<AccessRole> {
    switch self {
    case .reader: [.reader]
    case .writer: [.reader, .writer]
    case .operator: [.reader, .writer, .operator]
    case .node: [.reader, .node]
    }
  }
}

/// What a call requires of its caller.
package struct Permission: Hashable, Sendable, CustomStringConvertible {
  package enum Scope: Hashable, Sendable {
    case allKeyspaces, anyKeyspace
    case keyspace(KeyspaceName)
  }

  package let role: AccessRole
  package let scope: Scope

  /// Only an unrestricted operator may change the reserved keyspace, where a deleted grant would lock machines out.
  package init(_ role: AccessRole, in scope: Scope = .allKeyspaces) {
    let changesAccess = scope == .keyspace(.reserved) && role != .reader
    self.role = changesAccess ? .operator : role
    self.scope = changesAccess ? .allKeyspaces : scope
  }

  package var description: String {
    guard case .keyspace(let name) = scope else { return "the role \(role.rawValue)" }
    return "the role \(role.rawValue) in keyspace \(name)"
  }
}

/// The roles of one caller. A new value allows nothing.
package struct Rights: Hashable, Sendable, CustomStringConvertible {
  package static let all = Rights([.operator, .node])

  private var everywhere: Set<AccessRole> = []
  private var keyspaces: [KeyspaceName: Set<AccessRole>] = [:]
  /// Whether the caller has no role because of a `deny` rule.
  package private(set) var isLockedOut = false

  static var lockedOut: Rights {
    var rights = Rights()
    rights.isLockedOut = true
    return rights
  }

  package init(_ roles: [AccessRole] = []) {
    for role in roles { grant(role, in: []) }
  }

  /// - Parameter names: empty for all keyspaces.
  mutating func grant(_ role: AccessRole, in names: [KeyspaceName]) {
    if names.isEmpty { everywhere.formUnion(role.included) }
    for name in names { keyspaces[name, default: []].formUnion(role.included) }
  }

  package func allows(_ permission: Permission) -> Bool {
    if everywhere.contains(permission.role) { return true }
    return switch permission.scope {
    case .allKeyspaces: false
    case .anyKeyspace: keyspaces.values.contains { $0.contains(permission.role) }
    case .keyspace(let name): keyspaces[name]?.contains(permission.role) ?? false
    }
  }

  /// Whether these rights allow everything that `other` allows.
  package func covers(_ other: Rights) -> Bool {
    everywhere.isSuperset(of: other.everywhere)
      && other.keyspaces.allSatisfy { name, roles in
        roles.allSatisfy { everywhere.contains($0) || keyspaces[name]?.contains($0) == true }
      }
  }

  /// How a refusal describes a revoked key.
  package static let lockedOutText: String = "locked out by roles.conf"

  package var description: String {
    if isLockedOut { return Self.lockedOutText }
    func highest(_ roles: Set<AccessRole>) -> [String] {
      roles.filter { role in !roles.contains { $0 != role && $0.included.contains(role) } }.map(\.rawValue)
        .sorted()
    }
    var parts = highest(everywhere)
    for (name, roles) in keyspaces.sorted(by: { $0.key < $1.key }) {
      parts += highest(roles).map { "\($0) in \(name)" }
    }
    if parts.count > 8 { parts = Array(parts.prefix(8)) + ["and more"] }
    return parts.isEmpty ? "no role in its certificate or in roles.conf" : parts.joined(separator: ", ")
  }
}
