import StreamDiffCore
import StreamDiffService
import StreamDiffTransport

/// The steps that lead from `init` to the status page, which a server offers only with `--http`.
enum StatusPageHint {
  private static let address = ServerAddress(host: "127.0.0.1", port: 7480)

  static func steps(for installer: ServerInstaller) -> [String] {
    let flag = "--http \(address)"
    let visit = stepsToOpen(address, of: installer.setup)
    guard installer.usesSystemd else { return ["add \(flag) to `streamdiff serve`"] + visit }

    let restart = "run `sudo systemctl restart streamdiff`"
    // `init --restore` keeps an existing unit, which may ignore the environment file.
    if let unit = text(of: ServerInstaller.ownUnitPath), !SystemdUnit.passesOptions(unit: unit) {
      return ["add \(flag) to ExecStart with `sudo systemctl edit --full streamdiff`", restart] + visit
    }
    let file = SystemdUnit.environmentFile
    let setting = SystemdUnit.httpAddress(inEnvironmentFile: text(of: file) ?? "")
    if let setting, let configured = ServerAddress(setting) {
      return stepsToOpen(configured, of: installer.setup)
    }
    return ["set STREAMDIFF_OPTIONS=\"\(flag)\" in \(file)", restart] + visit
  }

  private static func stepsToOpen(_ listener: ServerAddress, of setup: ServerSetup) -> [String] {
    let host = setup.address.host
    guard listener.isLoopback else {
      let page = ServerAddress(host: host, port: listener.port)
      return [
        "open https://\(page) with a client certificate: see \"Admit a browser or Prometheus\" in the manual"
      ]
    }
    if setup.address.isLoopback { return ["open http://\(listener)"] }
    return [
      "open http://\(listener), from another computer after `ssh -L \(listener.port):\(listener) \(host)`"
    ]
  }

  /// The setup is complete by now, so an unreadable file must not fail the command.
  private static func text(of path: String) -> String? {
    guard let bytes = try? CredentialFile.read(path) else { return nil }
    return String(decoding: bytes, as: UTF8.self)
  }
}
