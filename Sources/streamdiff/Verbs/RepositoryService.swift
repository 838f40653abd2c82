import Glibc
import StreamDiffCore
import StreamDiffRepository
import StreamDiffService

/// The steps of `deploy --service` that differ if the service reads a repository.
struct RepositoryService {
  private static let timeout: Duration = .seconds(10)

  private let source: ChannelRepository
  private let pull: RepositoryPull
  /// What the channel names, or the failure that the service will have to outlast.
  private let offer: Result<MachineReport.Content?, ClientFailure>

  /// Refuses a wrong key or NAME. It only warns if the repository cannot be reached, as while an image is being built.
  init(_ pull: RepositoryPull, in source: ChannelRepository) async throws {
    self.source = source
    self.pull = pull
    do { offer = .success(try await RepositorySource(pull).newestContent()) } catch {
      let failure = ClientFailure(error)
      if let code = (error as? RepositoryError)?.code, code != .notFound {
        throw ClientFailure(failure.kind, "\(failure.detail); nothing was saved")
      }
      Output.complain("warning: \(failure.detail)")
      offer = .failure(failure)
    }
    if case .s3 = source.base.location {
      Output.complain(
        "warning: the service gets none of your AWS variables and files: set them with `systemctl edit`, or use an https:// address"
      )
    }
  }

  /// The settings of the unit. It holds the public keys themselves, so that their file need not stay.
  var settings: RepositorySettings {
    let signers: [VerifyingKey] = pull.repository.keys.signers
    return RepositorySettings(
      address: directory ?? source.settings.address,
      trust: signers.isEmpty ? nil : TrustedKeys.text(of: signers),
      encryptKey: source.settings.encryptKey.map(PathIdentity.absolute),
      headerFile: source.settings.headerFile.map(PathIdentity.absolute), isExact: source.settings.isExact)
  }

  /// What the service's user must be able to read.
  var paths: [String] {
    [directory, settings.encryptKey, settings.headerFile].compactMap(\.self).filter(PathText.exists)
  }

  private var directory: String? {
    guard case .directory(let path) = source.base.location else { return nil }
    return PathIdentity.absolute(path)
  }

  /// Watches DEST, because the service sends no report.
  func firstRound(of command: ServiceCommand) async -> FirstRound {
    let content: MachineReport.Content
    switch offer {
    case .success(let offered?): content = offered
    case .failure(let failure) where failure.cause != .missing:
      return .unknown(reason: "it cannot read the repository")
    case .success, .failure: return .noVersion
    }
    let hasCommand = ["--exec", "--health", "--allow"].contains { command.value(of: $0) != nil }
    let end = ContinuousClock.now + Self.timeout
    while .now < end {
      if content.isLive(at: command.destination, afterCommand: hasCommand) {
        return .current(version: content.version)
      }
      do { try await Task.sleep(for: .milliseconds(100)) } catch { break }
    }
    return .unknown(reason: "it does not run v\(content.version) yet, and its log says why")
  }
}
