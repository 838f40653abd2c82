import ArgumentParser
import StreamDiffCore
import StreamDiffService
import StreamDiffTransport

struct InitCommand: AsyncParsableCommand {
  static let configuration = CommandConfiguration(
    commandName: "init",
    abstract: "Set up a server with TLS, and print an operator's token.",
    discussion: """
      Examples:
        sudo streamdiff init deploy.example.com
        sudo streamdiff init deploy.example.com:8443 10.0.0.1
        sudo streamdiff init --renew

      It creates a CA, the server's certificate and roles.conf, and overwrites nothing. As root under systemd, it also \
      enables and starts the service. Otherwise run `streamdiff serve`, which needs no flags.

      Standard output has only the token. Give it to `streamdiff login`.

      \(Exit.table)
      """)

  @Argument(
    help: ArgumentHelp(
      "The name or IP address by which other machines reach this one, with a port if not 7400. Further hosts are added to the certificate.",
      valueName: "host"))
  var hosts: [String] = []
  @Option(
    help: ArgumentHelp(
      "Address to listen on. Default: all IPv4 addresses, unless the host is a loopback address.",
      valueName: "host:port"))
  var listen: String?
  @Option(
    help: ArgumentHelp(
      "The data directory. Default: /var/lib/streamdiff for root, otherwise `data` in the setup directory.",
      valueName: "dir"),
    completion: .directory)
  var dataDir: String?
  @OptionGroup var location: SetupOption
  @Flag(help: "Replace the server's certificate and key, adding any hosts. Tokens stay valid.") var renew =
    false
  @Flag(help: "Print the result as one JSON object.") var json = false

  func validate() throws {
    guard renew || !hosts.isEmpty else {
      throw ValidationError(
        "name the host by which other machines reach this one, as in `streamdiff init deploy.example.com`")
    }
    if renew, (listen ?? dataDir) != nil {
      throw ValidationError(
        "--renew changes only the certificate: edit \(ServerSetup.fileName) for other settings")
    }
    if let dataDir, dataDir.isEmpty || printable(dataDir.utf8) != dataDir {
      throw ValidationError("--data-dir needs a path of printable characters")
    }
    _ = try listen.map(Self.address)
    for (position, host) in try hosts.map({ try Self.address($0).host }).enumerated() {
      guard CertificateDirectory.isHost(host), position > 0 || renew || !host.contains("*") else {
        throw ValidationError("'\(host)' is not a DNS name or an IP address that other machines can reach")
      }
    }
  }

  private static func address(_ text: String) throws -> ServerAddress {
    guard !text.contains("/") else { throw ValidationError("write HOST or HOST:PORT, not a URL") }
    guard let address = ServerAddress(text), address.port > 0 else {
      throw ValidationError(ServerAddress.fault(of: text))
    }
    return address
  }

  func run() async throws {
    let addresses = try hosts.map(Self.address)
    do {
      if renew { return try await renewCertificate(adding: addresses.map(\.host)) }
      let installer = ServerInstaller(
        in: location.directories[0], address: addresses[0], listen: try listen.map(Self.address),
        dataDirectory: dataDir)
      let installed = try await installer.install(otherHosts: addresses.dropFirst().map(\.host))
      // The files exist now, so the token is printed even if the service fails to start.
      var failure: (any Error)?
      do { try await installer.startService() } catch { failure = error }
      report(installed, of: installer, isRunning: installer.usesSystemd && failure == nil)
      if let failure { throw Exit.because(of: failure, adding: "; `journalctl -u streamdiff` has the cause") }
    } catch {
      throw Exit.because(of: error)
    }
  }

  private func renewCertificate(adding hosts: [String]) async throws {
    let directory = try location.authorityDirectory()
    guard let setup = try ServerSetup(in: directory) else {
      throw ClientFailure(
        .refused, "`init` has not set up \(directory): renew its certificates with `streamdiff certs node`")
    }
    let certificate = try CertificateDirectory(directory).renewNode(
      ServerSetup.nodeName, adding: ServerInstaller.certifiedHosts(of: setup, adding: hosts),
      lifetime: ServerInstaller.lifetime)
    try await Task.sleep(for: MemberSurvey.reloadTime)
    let result = JSON.object([
      ("hosts", .array(certificate.hosts.map { .string($0) })), ("expires", .string(certificate.expiry)),
    ])
    Output.print(
      json
        ? result.text
        : "renewed the certificate for \(certificate.hosts.joined(separator: ", ")), until \(certificate.expiryDay); a running server loads it by itself"
    )
  }

  private func report(_ installed: ServerInstaller.Installed, of installer: ServerInstaller, isRunning: Bool)
  {
    let setup = installer.setup
    guard !json else {
      let members: [(String, JSON)] = [
        ("token", .string(installed.token.text)), ("address", .string("\(setup.address)")),
        ("listen", .string("\(setup.listen)")),
        ("setup", .string(setup.directory)), ("data_dir", .string(setup.dataDirectory)),
        ("running", .bool(isRunning)),
      ]
      return Output.print(JSON.object(members + installed.entry.members).text)
    }
    var lines = ["created a CA, a certificate and roles for \(setup.address) in \(setup.directory)"]
    if let unit = installed.unitPath { lines.append("wrote \(unit)") }
    if isRunning {
      lines.append("enabled and started streamdiff.service, with its data in \(setup.dataDirectory)")
    }
    if installed.user == nil {
      lines.append("a server that runs as you can read ca.key; run it as another user to prevent that")
    }
    lines += [
      "",
      "This token gives full access until \(installed.entry.certificate.expiryDay), and is shown only once:",
      "",
    ]
    Output.note(lines.joined(separator: "\n") + "\n")
    Output.print(installed.token.text)

    var steps: [String] = []
    if !installer.usesSystemd { steps.append("Start the server:   \(location.hint(["serve"]))") }
    if !setup.listen.isLoopback { steps.append("In any firewall:    open TCP port \(setup.address.port)") }
    steps += ["On your computer:   streamdiff login", "                    streamdiff publish ./public site"]
    Output.note("\n" + steps.joined(separator: "\n") + "\n")
  }
}
