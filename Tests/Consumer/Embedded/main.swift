import StreamDiffService

let configuration = ServerConfiguration(directory: "data", port: 0)
try await StreamDiffServer.withServer(configuration) { server in
  try await StreamDiffClient.withClient([server.address]) { client in
    let pushed = try await client.push("site")
    print("pushed \(pushed.summary.entriesChanged) files, root \(pushed.summary.root)")
    for entry in pushed.unread { print("not sent: \(entry.error)") }

    let pulled = try await client.pull(to: "copy")
    for entry in pulled.skipped { print("not written: \(entry.reason)") }

    let comparison = try await client.verify("copy")
    print(comparison.isEqual ? "equal" : "\(comparison.differenceCount) files differ")
  }
}
