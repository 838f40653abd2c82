import StreamDiffCore
import Testing

@Suite("roles.conf")
struct RolesFileTests {
  private static let names: [CallerIdentity.Name] = [
    .init(.common, "Doe, Jo #1".utf8), .init(.dns, "db1.test".utf8), .init(.ip, "::1".utf8),
    .init(.uri, "spiffe://corp/job".utf8),
  ]

  private func rights(_ text: String, certified role: AccessRole? = nil) throws -> Rights {
    try RolesFile(Array(text.utf8)).rights(of: CallerIdentity(names: Self.names, role: role))
  }

  @Test(
    "a pattern matches whole names of its kind",
    arguments: [
      ("db1.test", true), ("DB1.Test # note", true), ("DNS:*.test", true), ("other, spiffe://corp/*", true),
      ("\"CN=Doe, Jo #1\"", true), ("IP:0:0::1", true), ("db1", false), ("CN=db1.test", false),
      ("doe*", false),
      ("db1.*.test", false), ("other # db1.test", false),
    ])
  func matching(pattern: String, matches: Bool) throws {
    #expect(try rights("reader = \(pattern)").allows(Permission(.reader)) == matches)
  }

  @Test("matching rules add up and replace the certificate's role, except node; deny overrides all")
  func precedence() throws {
    #expect(try rights("reader = other", certified: .operator) == Rights([.operator]))
    #expect(try rights("reader = *\nwriter a = *", certified: .operator).description == "reader, writer in a")
    #expect(try rights("reader = *", certified: .node) == Rights([.node]))
    #expect(try rights("operator = *\ndeny = ::1\nnode = *", certified: .node).isLockedOut)
  }

  @Test(
    "a line that might not do what its author meant is refused",
    arguments: [
      "deny bob", "deny =", "= bob", "admin = bob", "deny docs = bob", "operator docs = bob",
      "reader a/b = bob",
      "deny = alice bob", "deny = bob,", "deny = cn=bob", "deny = dns:bob", "deny = 'bob'", "deny = \"bob",
      "deny = *b*", "# note\rdeny = bob", "d\0e\0",
    ])
  func mistakes(line: String) {
    let problem = #expect(throws: RolesFile.Problem.self) { try rights("# first\n\(line)") }
    #expect(problem?.line == 2)
  }

  @Test("rights cover others exactly if they allow everything that those allow")
  func covering() throws {
    let rules = ["reader", "writer", "operator", "node", "reader a", "writer a", "writer b"]
    let all = try rules.flatMap { one in try rules.map { try rights("\(one) = *\n\($0) = *") } }
    let scopes = ["a", "b", "c"].compactMap { KeyspaceName($0) }.map { Permission.Scope.keyspace($0) }
    let permissions = AccessRole.allCases.flatMap { role in scopes.map { Permission(role, in: $0) } }
    for new in all {
      for old in all {
        let losesNothing = permissions.allSatisfy { new.allows($0) || !old.allows($0) }
        #expect(new.covers(old) == losesNothing)
      }
    }
  }

  @Test("a name cannot add another name to a forwarded identity")
  func forwarding() {
    let identity = CallerIdentity(names: [.init(.common, "bob\nCN=alice".utf8)], role: nil)
    #expect(CallerIdentity(encoded: identity.encoded)?.names.map(\.value) == ["bob\\x0aCN=alice"])
  }
}
