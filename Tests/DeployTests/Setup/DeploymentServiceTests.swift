import StreamDiffCore
import Testing
import StreamDiffDeploy

@Suite struct DeploymentServiceTests {
  @Test func eachDestinationHasItsOwnValidUser() {
    let long = "/srv/" + String(repeating: "long/", count: 20)
    let paths = [
      "/srv/my/site", "/srv/my-site", "/srv/My/site", "/srv/my site", "/日本", "/中国", long + "a",
      "/b" + long + "a",
    ]
    let users = paths.map { DeploymentService(destination: $0).ownUser }
    #expect(users[0] == "streamdiff-srv-my-site" && Set(users).count == paths.count)
    for user in users {
      #expect(user.count <= 32 && user.allSatisfy("abcdefghijklmnopqrstuvwxyz0123456789-_".contains))
    }
  }

  @Test func neverRunsAsRootOrAsTheServer() {
    #expect(DeploymentService.account(owner: "www-data", entries: ["other"]) == .owner("www-data"))
    for owner in [nil, "root", "streamdiff"] {
      #expect(DeploymentService.account(owner: owner, entries: [".", "lost+found"]) == .dedicated)
    }
  }

  @Test func takesOverADeploymentButNoOtherFiles() {
    let deployed = [".streamdiff-atomic", "current", "trees", "shared"]
    #expect(DeploymentService.account(owner: "root", entries: deployed) == .dedicated)
    #expect(
      DeploymentService.account(owner: "root", entries: deployed + ["passwd"]) == .blocked(by: "passwd"))
    #expect(DeploymentService.account(owner: "root", entries: ["current"]) == .blocked(by: "current"))
  }

  @Test func aUnitKeepsArgumentsAsText() {
    let arguments = ["--exec", "echo \"$A\" 5% \\\nUser=root", ";", ""]
    let unit = SystemdUnit.deployment(
      DeploymentService(destination: "/usr/share/a b"), user: "web", program: "/bin/sd", arguments: arguments)
    let lines = unit.split(separator: "\n")
    #expect(lines.contains(#"ExecStart=/bin/sd --exec "echo \"$$A\" 5%% \\\x0aUser=root" ";" """#))
    #expect(lines.filter { $0.hasPrefix("User=") } == ["User=web"])
    #expect(lines.contains(#"ReadWritePaths="/usr/share/a b""#))
  }

  @Test func findsAConfiguredServerInTheEnvironmentFile() {
    let comments = "# needs --peers\n #STREAMDIFF_TLS_CA=ca.crt\n"
    #expect(
      SystemdUnit.serverSetting(inEnvironmentFile: comments + "STREAMDIFF_OPTIONS=\"--http :1\"") == nil)
    #expect(
      SystemdUnit.serverSetting(inEnvironmentFile: comments + "STREAMDIFF_OPTIONS=--listen=a") == "--listen")
  }
}
