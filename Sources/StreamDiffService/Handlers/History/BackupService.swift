import StreamDiffCore
import StreamDiffTransport
import StreamDiffWire

/// `streamdiff.v1.Backups`: takes the reports of repository backups.
struct BackupService: Sendable {
  let records: RepositoryRecords

  var router: RPCRouter {
    RPCRouter([
      "/streamdiff.v1.Backups/Report": method { try await records.report($0) },
      "/streamdiff.v1.Backups/Forget": method { try await records.forget($0.repository) },
    ])
  }

  private func method(_ change: @escaping @Sendable (RepositoryBackup) async throws -> Void) -> RPCHandler {
    .unary { call in
      call.respondLater {
        try await change(BackupRequest(decoding: call.request).backup)
        return RepositoryBackups(records.all.filter { !$0.isForgotten })
      }
    }
  }
}
