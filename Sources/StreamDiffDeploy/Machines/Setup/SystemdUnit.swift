import StreamDiffCore

/// The text of the systemd units that `init` and `deploy --service` write.
package enum SystemdUnit {
  /// The first line of a deployment's unit. A file without it belongs to the administrator.
  package static let deploymentHeader =
    "# Written by `streamdiff deploy --service`, which replaces it. Add settings with `systemctl edit`."

  /// The server's environment, in which `STREAMDIFF_OPTIONS` holds further flags of `serve`.
  package static let environmentFile = "/etc/default/streamdiff"

  private static let network = "network-online.target streamdiff-network.service"
  /// The directories that `ProtectSystem=full` makes read-only.
  private static let protectedDirectories = ["/usr/", "/boot/", "/efi/", "/etc/"]

  /// A unit for a server that was not installed from the Debian package.
  package static func server(program: String, user: String, dataDirectory: String) -> String {
    """
    [Unit]
    Description=StreamDiff server
    Wants=\(network)
    After=\(network)
    RequiresMountsFor=\(word(dataDirectory))

    [Service]
    Type=notify
    User=\(user)
    EnvironmentFile=-\(environmentFile)
    ExecStart=\(commandLine(program, ["serve", "--data-dir", dataDirectory])) $STREAMDIFF_OPTIONS
    ExecReload=/bin/sh -c 'kill -HUP $$MAINPID'
    ReadWritePaths=\(optionalPath(dataDirectory))
    UMask=0077
    LimitNOFILE=65536
    Restart=on-failure
    RestartSec=2
    RestartPreventExitStatus=3 5 64
    TimeoutStartSec=infinity
    TimeoutStopSec=100
    KillMode=mixed
    CapabilityBoundingSet=
    NoNewPrivileges=yes
    PrivateDevices=yes
    PrivateTmp=yes
    ProtectSystem=strict

    [Install]
    WantedBy=multi-user.target

    """
  }

  /// Without the prefix, systemd would restart a server whose directory is missing for ever, and never let it say why.
  private static func optionalPath(_ path: String) -> String { word("-" + path) }

  /// A drop-in that gives the package's unit another data directory.
  package static func serverOverride(program: String, dataDirectory: String) -> String {
    """
    [Unit]
    RequiresMountsFor=\(word(dataDirectory))

    [Service]
    ExecStart=
    ExecStart=\(commandLine(program, ["serve", "--data-dir", dataDirectory])) $STREAMDIFF_OPTIONS
    ReadWritePaths=\(optionalPath(dataDirectory))
    ProtectHome=read-only

    """
  }

  /// A unit for a follower. It has no stricter sandbox, because `--check` and `--exec` may need sudo or a JIT compiler.
  package static func deployment(
    _ service: DeploymentService, user: String, program: String, arguments: [String]
  ) -> String {
    let isProtected = protectedDirectories.contains(where: service.destination.hasPrefix)
    return """
      \(deploymentHeader)
      [Unit]
      Description=StreamDiff deployment \(service.instance)
      Wants=\(network)
      After=\(network) streamdiff.service
      RequiresMountsFor=\(word(service.destination))
      StartLimitIntervalSec=0

      [Service]
      Type=exec
      User=\(user)
      ExecStart=\(commandLine(program, arguments))
      CacheDirectory=\(service.directoryName)
      StateDirectory=\(service.directoryName)
      Environment=STREAMDIFF_CACHE_DIR=%C/\(service.directoryName)
      SyslogIdentifier=streamdiff
      SuccessExitStatus=143
      Restart=always
      RestartPreventExitStatus=64
      RestartSec=5
      OOMPolicy=continue
      InaccessiblePaths=-/var/lib/streamdiff
      ProtectControlGroups=yes
      ProtectSystem=full
      \(isProtected ? "ReadWritePaths=\(word(service.destination))\n" : "")
      [Install]
      WantedBy=multi-user.target

      """
  }

  /// Finds a setting in the environment file that shows that an administrator has configured a server.
  package static func serverSetting(inEnvironmentFile text: String) -> String? {
    let lines = uncommentedLines(of: text)
    return ["--listen", "--peers", "--join", "--tls", "--roles", "STREAMDIFF_TLS"].first { setting in
      lines.contains { $0.firstRange(of: setting) != nil }
    }
  }

  /// The value of `--http` in the environment file. The last assignment of a variable counts, as in systemd.
  package static func httpAddress(inEnvironmentFile text: String) -> String? {
    let separators: Set<Character> = [" ", "\t", "=", "\"", "'"]
    let words = uncommentedLines(of: text).flatMap { $0.split(whereSeparator: separators.contains) }
    guard let assignment = words.lastIndex(of: "STREAMDIFF_OPTIONS") else { return nil }
    guard let flag = words[assignment...].lastIndex(of: "--http") else { return nil }
    return words.dropFirst(flag + 1).first.map { String($0) }
  }

  /// Whether a server's unit passes the flags of the environment file to `serve`.
  package static func passesOptions(unit: String) -> Bool {
    uncommentedLines(of: unit).contains { $0.firstRange(of: "$STREAMDIFF_OPTIONS") != nil }
  }

  private static func uncommentedLines(of text: String) -> [Substring] {
    text.split(whereSeparator: \.isNewline).filter { $0.first { !$0.isWhitespace } != "#" }
  }

  /// Whether a server's unit or drop-in names this data directory, as those from `init` do.
  package static func serves(_ dataDirectory: String, unit: String) -> Bool {
    let option = " --data-dir \(word(dataDirectory, escapesVariables: true)) "
    return unit.split(whereSeparator: \.isNewline).contains { line in
      !line.hasPrefix("#") && " \(line) ".firstRange(of: option) != nil
    }
  }

  /// systemd expands variables in the arguments of a command, but not in the path of its program.
  private static func commandLine(_ program: String, _ arguments: [String]) -> String {
    ([word(program)] + arguments.map { word($0, escapesVariables: true) }).joined(separator: " ")
  }

  /// Quotes text as systemd.syntax(7) describes, and keeps systemd from expanding specifiers in it.
  private static func word(_ text: String, escapesVariables: Bool = false) -> String {
    if isPlainWord(text) { return text }
    let escaped = text.unicodeScalars.map { scalar in
      switch scalar {
      case "\\", "\"": "\\\(scalar)"
      case "%": "%%"
      case "$" where escapesVariables: "$$"
      case "\u{0}"..<" ", "\u{7f}": "\\x\(scalar.value < 16 ? "0" : "")\(String(scalar.value, radix: 16))"
      default: String(scalar)
      }
    }
    return "\"\(escaped.joined())\""
  }
}
