import StreamDiffCore
import Testing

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
    }
  }
}
