import StreamDiffCore
import Testing
import StreamDiffDeploy

@Suite struct ServerUnitTests {
  @Test(arguments: ["/var/lib/streamdiff", "/srv/100% of $HOME"])
  func aUnitServesOnlyItsDataDirectory(path: String) {
    let units = [
      SystemdUnit.server(program: "/bin/streamdiff", user: "streamdiff", dataDirectory: path),
      SystemdUnit.serverOverride(program: "/bin/streamdiff", dataDirectory: path),
    ]
    for unit in units {
      #expect(SystemdUnit.serves(path, unit: unit))
      #expect(!SystemdUnit.serves(String(path.dropLast()), unit: unit))
      #expect(SystemdUnit.passesOptions(unit: unit))
    }
  }

  @Test func aUnitWaitsForTheMountOfItsDataDirectory() {
    let units = [
      SystemdUnit.server(program: "/bin/streamdiff", user: "streamdiff", dataDirectory: "/mnt/a b"),
      SystemdUnit.serverOverride(program: "/bin/streamdiff", dataDirectory: "/mnt/a b"),
    ]
    for unit in units {
      let section = unit.split(separator: "\n").prefix { $0 != "[Service]" }
      #expect(section.first == "[Unit]")
      #expect(section.contains(#"RequiresMountsFor="/mnt/a b""#))
    }
  }

  @Test func aCommentPassesNoOptions() {
    #expect(!SystemdUnit.passesOptions(unit: "# $STREAMDIFF_OPTIONS\nExecStart=/bin/streamdiff serve\n"))
  }

  @Test func findsTheHTTPAddressInTheEnvironmentFile() {
    func address(_ text: String) -> String? { SystemdUnit.httpAddress(inEnvironmentFile: text) }
    #expect(address("STREAMDIFF_OPTIONS=\"--log json --http 0.0.0.0:7480\"\n") == "0.0.0.0:7480")
    #expect(address("STREAMDIFF_OPTIONS='--http=[::1]:80 --log json'") == "[::1]:80")
    #expect(address("#STREAMDIFF_OPTIONS=\"--http a:1\"") == nil)
    #expect(address("STREAMDIFF_OPTIONS=\"--http a:1\"\nSTREAMDIFF_OPTIONS=\"\"") == nil)
    #expect(address("STREAMDIFF_OPTIONS=--http") == nil)
  }
}
