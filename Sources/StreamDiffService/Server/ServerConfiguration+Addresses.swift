import StreamDiffReplica
import StreamDiffStorage
import StreamDiffFiles
import StreamDiffTransport

extension ServerConfiguration {
  var listener: ServerAddress { ServerAddress(host: host, port: port) }

  /// Opening the directory may raise its format, force a new group or store addresses. A busy port must be found before.
  func checkAddresses(_ monitoring: ServerMonitoring) throws {
    do {
      try ListeningSockets.shared.checkAvailable(name: "grpc", host: host, port: port)
      try monitoring.checkAddress()
    } catch {
      // A second start of the same server is told that the first one runs.
      try DataDirectory.checkUnlocked(replica.directory)
      throw error
    }
  }
}
