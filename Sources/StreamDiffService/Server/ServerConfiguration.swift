public import StreamDiffCore
public import StreamDiffReplica
public import StreamDiffTransport

/// The settings of a server that runs in this process.
public struct ServerConfiguration: Sendable {
  /// One member can carry ten thousand followers while the others are down.
  package static let defaultConnections = 16 << 10

  public var replica: ReplicaConfiguration
  public var host: String
  /// 0 picks a free one.
  public var port: Int
  /// Where to serve the status page, metrics and probes; `nil` for nowhere. Port 0 picks a free one.
  public var http: ServerAddress?
  /// Called with the address that `http` was bound to, before the start hook.
  package var onHTTPBound: (@Sendable (ServerAddress) -> Void)?
  /// The certificate, key, CAs and roles for clients and peers; `nil` for cleartext.
  public var tls: TLSFiles?
  /// Allows unencrypted connections from other machines.
  public var isInsecure = false
  /// The server lowers `connections` to what its open files and memory allow.
  public var limits: RPCLimits = {
    var limits = RPCLimits()
    limits.connections = defaultConnections
    return limits
  }()
  /// Transfers that run at once; further ones wait. The server lowers it to what its memory allows.
  public var transfers = SessionLimits.sessions
  /// Number of threads that read state and hash.
  public var readThreads = 2
  /// Reads that may wait for these threads; more are refused. The server allows at least two for each connection.
  public var queuedReads = 8192
  /// Tunables from the command line, checked at the start; other settings take precedence (`TuningTable`).
  public var tunables: [Setting] = []
  /// Directory for traces of the sessions in which the server sends; `nil`: none.
  public var traceDirectory: String?
  /// The file with passwords and certificates for the stores of migrations.
  public var storeCredentials: String?
  /// How far back a watch can resume.
  public var watchHistory = WatchHistory.automatic
  /// Memory for patches between recent roots, in bytes; 0 turns them off.
  package var patchCacheBytes = 64 << 20
  /// Disk space for large patches, in bytes; 0 keeps all patches in memory.
  package var patchDiskBytes = 4 << 30
  public var hooks = ServerHooks()
  /// The version that `status` reports.
  public var version: String

  public init(directory: String, host: String = "127.0.0.1", port: Int = 7400, version: String = "embedded") {
    replica = ReplicaConfiguration(directory: directory)
    (self.host, self.port, self.version) = (host, port, version)
  }

  var httpAccess: HTTPAccess? {
    http.map { HTTPAccess(listener: $0, hasTLS: tls != nil, isInsecure: isInsecure) }
  }

  /// - Throws: `.refused` if other machines could connect without encryption, unless `isInsecure` is set.
  func checkListener() throws(ClientFailure) {
    try httpAccess?.check()
    let address = ServerAddress(host: host, port: port)
    guard !address.isLoopback, !isInsecure, tls?.mode != .required else { return }
    throw ClientFailure(
      .refused,
      "\(address) is reachable from other machines, and connections would not be encrypted: --insecure allows it, or require TLS (see `streamdiff certs`)"
    )
  }
}
