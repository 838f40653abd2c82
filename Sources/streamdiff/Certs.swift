import ArgumentParser
import StreamDiffCore
import StreamDiffService
import StreamDiffTransport

struct Certs: ParsableCommand {
  static let configuration = CommandConfiguration(
    commandName: "certs",
    abstract: "Create a CA, and certificates for servers and clients.",
    discussion: help(
      "Keys are ECDSA P-256 and have mode 0600. No file is ever overwritten.", "init certs",
      "node certs db1.example.com 10.0.0.1", "client certs alice --role operator", "show certs"),
    subcommands: [Init.self, Node.self, Client.self, Show.self])

  private static func help(_ text: String, _ examples: String...) -> String {
    "Examples:\n\(examples.map { "  streamdiff certs \($0)\n" }.joined())\n\(text)\n\n\(Exit.table)"
  }

  struct Common: ParsableArguments {
    @Argument(help: "Directory of the CA.") var dir: String
    @Flag(help: "Print the result as one JSON object.") var json = false

    func validate() throws {
      guard !dir.isEmpty else { throw ValidationError("the directory name is empty") }
    }

    /// Runs `body`, and prints the files that it created.
    func create(_ body: (CertificateDirectory) throws -> CertificateDirectory.Issued) throws {
      let issued: CertificateDirectory.Issued
      do { issued = try body(CertificateDirectory(dir)) } catch { throw Exit.because(of: error) }
      let expiry = issued.certificate.expiry
      let result = JSON.object([
        ("certificate", .string(issued.certificatePath)), ("key", .string(issued.keyPath)),
        ("name", .string(issued.certificate.name)), ("expires", .string(expiry)),
      ])
      Output.print(
        json ? result.text : "created \(issued.certificatePath) and \(issued.keyPath), valid until \(expiry)")
    }
  }

  struct Leaf: ParsableArguments {
    @Option(help: ArgumentHelp("Lifetime of the certificate, at most that of the CA.", valueName: "365d"))
    var validFor = TimeSpan(.seconds(365 * 86_400))

    @Option(help: ArgumentHelp("Write the files here instead, as for a renewal.", valueName: "dir"))
    var out: String?

    var output: CertificateDirectory? { out.map { CertificateDirectory($0) } }

    func validate() throws {
      try Certs.check(lifetime: validFor)
      guard out != "" else { throw ValidationError("--out is empty") }
    }
  }

  static func check(lifetime: TimeSpan) throws {
    guard (1...36_500 * 86_400).contains(lifetime.duration.components.seconds) else {
      throw ValidationError("--valid-for \(lifetime): choose 1s to 36500d")
    }
  }

  private static func check(name: String) throws {
    guard CertificateDirectory.isName(name) else {
      throw ValidationError(
        "'\(printable(name.utf8))' is not a name: use 1 to 64 of A-Z a-z 0-9 . _ - @, no leading dot, and not 'ca'"
      )
    }
  }

  struct Init: ParsableCommand {
    static let configuration = CommandConfiguration(
      commandName: "init",
      abstract: "Create a CA: DIR/ca.crt, DIR/ca.key and DIR/roles.conf.",
      discussion: help(
        "Every server and client needs ca.crt. A server also needs roles.conf to admit tokens. Only `certs` and `invite` need ca.key.",
        "init certs"))

    @OptionGroup var common: Common
    @Option(help: ArgumentHelp("Lifetime of the CA.", valueName: "3650d"))
    var validFor = TimeSpan(.seconds(3650 * 86_400))

    func validate() throws { try Certs.check(lifetime: validFor) }
    func run() throws {
      try common.create { directory in
        let issued = try directory.createAuthority(lifetime: validFor.duration)
        if let roles = try directory.createRolesFile(), !common.json { Output.note("created \(roles)\n") }
        return issued
      }
    }
  }

  struct Node: ParsableCommand {
    static let configuration = CommandConfiguration(
      commandName: "node",
      abstract: "Issue a server's certificate: DIR/node-HOST.crt and .key.",
      discussion: help(
        "List every name and address by which clients or other members reach the server.",
        "node certs db1.example.com 10.0.0.1", "node certs 127.0.0.1 localhost --name node"))

    @OptionGroup var common: Common
    @Argument(help: ArgumentHelp("DNS names and IP addresses, without ports.", valueName: "host")) var hosts:
      [String]
    @Option(help: "Name of the certificate and its files. Default: node- and the first host.") var name:
      String?
    @OptionGroup var leaf: Leaf

    func validate() throws {
      if let name { try Certs.check(name: name) }
      if let host = hosts.first(where: { !CertificateDirectory.isHost($0) }) {
        throw ValidationError(
          "'\(printable(host.utf8))' is not the DNS name or IP address of a server; leave out ports and brackets"
        )
      }
    }

    func run() throws {
      let name = name ?? String("node-\(hosts[0])".prefix(64).map { ":*".contains($0) ? "_" : $0 })
      try common.create {
        try $0.issue(name, role: .node, hosts: hosts, lifetime: leaf.validFor.duration, into: leaf.output)
      }
    }
  }

  struct Client: ParsableCommand {
    static let configuration = CommandConfiguration(
      commandName: "client",
      abstract: "Issue a client's certificate: DIR/NAME.crt and .key.",
      discussion: help(
        "A reader can get, scan, pull and verify. A writer can also put, delete and push. An operator can use every command.",
        "client certs alice --role operator", "client certs backup --role reader --valid-for 90d"))

    @OptionGroup var common: Common
    @Argument(help: "The client's name in logs and in roles.conf.") var name: String
    @Option(help: "reader, writer or operator.", transform: Client.role(named:)) var role: AccessRole
    @OptionGroup var leaf: Leaf

    private static func role(named text: String) throws -> AccessRole {
      guard let role = AccessRole(rawValue: text), role != .node else {
        throw ValidationError(
          "choose reader, writer or operator; `certs node` issues certificates for servers")
      }
      return role
    }

    func validate() throws { try Certs.check(name: name) }

    func run() throws {
      try common.create {
        try $0.issue(name, role: role, lifetime: leaf.validFor.duration, into: leaf.output)
      }
    }
  }

  struct Show: ParsableCommand {
    static let configuration = CommandConfiguration(
      commandName: "show",
      abstract: "List the certificates of a directory with their roles and expiry.",
      discussion: help("Checks each .crt file against DIR/ca.crt, and applies DIR/roles.conf.", "show certs"))

    @OptionGroup var common: Common

    func run() throws {
      let entries: [CertificateDirectory.Entry]
      do { entries = try CertificateDirectory(common.dir).entries { Output.complain($0) } } catch {
        throw Exit.because(of: error)
      }
      if common.json {
        return Output.print(JSON.object([("certificates", .array(entries.map(Self.json)))]).text)
      }
      let rows = [["FILE", "NAME", "ROLES", "HOSTS", "EXPIRES", "STATE"]] + entries.map(Self.row)
      Output.print(TextTable.lines(rows, otherStates: .bad).joined(separator: "\n"))
    }

    private static func row(_ entry: CertificateDirectory.Entry) -> [String] {
      let state = entry.problem ?? "valid"
      guard let certificate = entry.certificate else { return [entry.file, "-", "-", "-", "-", state] }
      let hosts = certificate.hosts.isEmpty ? "-" : certificate.hosts.joined(separator: ",")
      return [
        entry.file, certificate.name, entry.rights?.description ?? "CA", hosts, certificate.expiry, state,
      ]
    }

    private static func json(_ entry: CertificateDirectory.Entry) -> JSON {
      let certificate = entry.certificate
      let hosts: [JSON] = (certificate?.hosts ?? []).map { .string($0) }
      return .object([
        ("file", .string(entry.file)), ("name", .optional(certificate?.name)),
        ("issuer", .optional(certificate?.issuer)),
        ("ca", .bool(certificate?.isAuthority ?? false)), ("role", .optional(entry.role?.rawValue)),
        ("rights", .optional(entry.rights?.description)), ("hosts", .array(hosts)),
        ("expires", .optional(certificate?.expiry)),
        ("seconds_left", .optional(certificate?.secondsLeft)), ("problem", .optional(entry.problem)),
      ])
    }
  }
}
