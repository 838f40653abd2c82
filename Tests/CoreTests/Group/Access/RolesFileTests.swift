import StreamDiffCore
import Testing

@Suite("roles.conf")
struct RolesFileTests {
  private static let names: [CallerIdentity.Name] = [
    .init(.common, "Doe, Jo #1".utf8), .init(.dns, "db1.test".utf8), .init(.ip, "::1".utf8),
    .init(.uri, "spiffe://corp/job".utf8), .init(.common, "Zo\u{eb}".utf8),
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
      "deny bob", "deny =", "= bob", "admin = bob", "deny docs = bob", "node docs = bob",
      "reader a/b = bob",
      "deny = alice bob", "deny = bob,", "deny = cn=bob", "deny = dns:bob", "deny = 'bob'", "deny = \"bob",
      "deny = *b*", "# note\rdeny = bob", "d\0e\0",
    ])
  func mistakes(line: String) {
    let problem = #expect(throws: RolesFile.Problem.self) { try rights("# first\n\(line)") }
    #expect(problem?.line == 2)
  }

  @Test(
    "a deny rule works however its spaces, accents and capitals were typed",
    arguments: [
      "deny =\u{a0}db1.test", "deny\u{202f}=\u{3000}db1.test\u{a0}", "\u{a0}deny = other,\u{2009}db1.test",
      "deny = db1.test\u{a0}# note\u{200b}", "deny = \"Doe,\u{a0}Jo #1\"", "deny = Zoe\u{308}",
      "deny = *e\u{308}",
      "deny = \"doe, jo #1\"",
    ])
  func pastedLockout(line: String) throws {
    #expect(try rights(line, certified: .operator).isLockedOut)
  }

  @Test(
    "a name that would match no certificate is refused with its cause",
    arguments: [
      ("\u{200b}bob", "U+200B"), ("bob\u{feff}", "U+FEFF"), ("\"b\u{ad}ob\"", "U+00AD"),
      ("b\u{200d}ob", "U+200D"),
      ("\u{201c}bob\u{201d}", "U+201C"), ("stolen\u{2011}laptop", "U+2011"), ("alice\u{ff0c}bob", "U+FF0C"),
      ("\u{ff42}ob", "U+FF42"), ("alice;bob", "U+003B"), ("bob.", "U+002E"), ("[bob]", "U+005B"),
      ("'bob'", "single quotes"), ("\"CN= bob\"", "spaces at the ends"),
      ("CN=bob/O=Corp", "only the common name"),
      ("IP:10.0.0.0/8", "one IP address"), ("10.0.0.0/8", "one IP address"), ("IP:db1", "one IP address"),
      ("DNS:db1.test:7400", "without a port"), ("DNS:.test", "either end"), ("DNS:b\u{fc}ro.test", "ASCII"),
      ("email:bob", "@"), ("URI:corp/job", "scheme"), ("alice # note\u{2028}deny = bob", "U+2028"),
    ])
  func voidName(name: String, cause: String) {
    let problem = #expect(throws: RolesFile.Problem.self) { try rights("deny = \(name)") }
    #expect(problem?.detail.contains(cause) == true, "\(String(describing: problem))")
  }

  @Test(
    "a certificate with an unusual name can still be named",
    arguments: ["Acme Inc.", "O\u{2019}Neil", "a;b", "\u{645}\u{6cc}\u{200c}\u{631}", "a\u{a0}b"])
  func unusualName(name: String) throws {
    let identity = CallerIdentity(names: [.init(.common, name.utf8)], role: .writer)
    #expect(try RolesFile(Array("deny = \"\(name)\"".utf8)).rights(of: identity).isLockedOut)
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
