package import StreamDiffFiles

extension Repository {
  /// The local files and directories that a reader of this repository needs, apart from its keys.
  package var inputs: [PullInput] {
    let environment = StorageEnvironment.process
    var inputs = [PullInput("the state directory", LocalState.standard.stateDirectory)]
    switch store.address.location {
    case .directory(let path):
      // Each part may be a link to another place.
      inputs += [path, "\(path)/\(ObjectName.head)", "\(path)/\(ObjectReference.prefix)"].map {
        PullInput("--repo", $0, isRepository: true)
      }
    case .s3, .web:
      inputs += ["CURL_CA_BUNDLE", "SSL_CERT_FILE"].map { PullInput($0, environment[$0], isAuthority: true) }
      inputs.append(PullInput("SSL_CERT_DIR", environment["SSL_CERT_DIR"]))
      if !store.address.isWeb { inputs += AWSSettings.inputs(environment) }
    }
    return inputs.compactMap(\.self)
  }
}

extension AWSSettings {
  fileprivate static func inputs(_ environment: StorageEnvironment) -> [PullInput?] {
    let settings = try? AWSSettings(environment)
    var files = [
      ("the AWS config file", environment["AWS_CONFIG_FILE"] ?? "~/.aws/config"),
      ("the AWS credentials file", environment["AWS_SHARED_CREDENTIALS_FILE"] ?? "~/.aws/credentials"),
      ("the web identity token", environment["AWS_WEB_IDENTITY_TOKEN_FILE"]),
    ]
    switch settings?.issuer {
    case .webIdentity(let identity): files.append(("the web identity token", identity.tokenFile))
    case .process(let process): files += process.paths.map { ("the credential_process", $0) }
    case .container:
      files.append(("the container's token", environment[ContainerCredentials.tokenFileVariable]))
    case nil: break
    }
    let bundle: String? = settings?.certificateFile.map { expanded($0, environment) }
    return files.map { name, path in PullInput(name, path.map { expanded($0, environment) }, isSecret: true) }
      + [PullInput("the AWS CA bundle", bundle, isAuthority: true)]
  }
}
