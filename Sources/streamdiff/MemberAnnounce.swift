import ArgumentParser
import StreamDiffCore
import StreamDiffService
import StreamDiffTransport

extension Member {
  struct Announce: ClientCommand {
    static let configuration = CommandConfiguration(
      commandName: "announce",
      abstract: "Tell clients with a token where else to look for the server.",
      discussion: """
        Example:
          streamdiff member announce new.example.com:7400 --login

        Clients save these addresses and those of the members, and try them when their token's addresses fail. Announce an \
        address before the server moves there with its data directory. Without an address, the command lists the announced ones.
        """)

    @OptionGroup var server: ServerOptions
    @Argument(
      help: ArgumentHelp("The addresses to add. Nothing has to listen there yet.", valueName: "host:port"))
    var addresses: [String] = []
    @Flag(help: "Remove these addresses instead.") var withdraw = false

    func validate() throws {
      if withdraw, addresses.isEmpty { throw ValidationError("--withdraw needs the addresses to remove") }
      for address in try parsedAddresses() where !withdraw {
        guard CertificateDirectory.isHost(address.host), !address.host.contains("*") else {
          throw ValidationError(
            "clients cannot connect to \(address): give a DNS name or the IP address of one host")
        }
      }
    }

    func run(on connection: Connection) async throws {
      do {
        try await connection.withClient { client in
          let announced = try await apply(with: client).addresses
          show(announced)
          if !withdraw, !announced.isEmpty { await warnOfObstacles(to: announced, client) }
        }
      } catch let refusal as Announcement.Refusal {
        throw Exit.because(
          of: ClientFailure(.refused, refusal.description), on: connection, json: server.json)
      } catch {
        throw Exit.because(of: error, on: connection, json: server.json)
      }
    }

    private func parsedAddresses() throws -> [ServerAddress] {
      try addresses.flatMap { try ServerOptions.addresses(in: $0.lowercased()) }
    }

    private func apply(with client: StreamDiffClient) async throws -> Announcement {
      let given = try parsedAddresses().map(\.description)
      guard !given.isEmpty else { return try await client.announcement() }
      return try await client.changeAnnouncement { [withdraw] announcement in
        if withdraw {
          for address in Set(given).sorted() { try announcement.withdraw(address) }
        } else {
          for address in given { try announcement.add(address) }
        }
      }
    }

    private func show(_ announced: [String]) {
      if server.json {
        Output.print(JSON.object([("announced", .array(announced.map { .string($0) }))]).text)
      } else if announced.isEmpty {
        Output.print("no address is announced")
      } else {
        Output.print(announced.map { "announced \($0)" }.joined(separator: "\n"))
      }
    }

    private func warnOfObstacles(to announced: [String], _ client: StreamDiffClient) async {
      let hosts = Set(announced.compactMap { ServerAddress($0)?.host }).sorted()
      do {
        let check = try await client.checkMove(to: hosts)
        if !check.sendsAddresses {
          Output.complain(
            "warning: \(client.address) does not tell clients any addresses: that needs TLS"
          )
        }
        guard !check.uncertified.isEmpty else { return }
        let renewal = shellCommandLine(["streamdiff", "init", "--renew"] + check.uncertified)
        Output.complain(
          "warning: the certificate of \(client.address) is not valid for \(check.uncertified.joined(separator: ", ")): "
            + "run `\(renewal)` on the server before it moves")
      } catch {
        Output.complain("warning: cannot check the server's certificate: \(ClientFailure(error).detail)")
      }
    }
  }
}
