import StreamDiffSync

let servers = CommandLine.arguments.dropFirst().compactMap { ServerAddress($0) }
try await StreamDiffClient.withClient(servers) { client in
  let jobs = KeyspaceName("jobs")!
  do {
    try await client.put(Array("owner".utf8), Array("worker-1".utf8), replacing: nil, in: jobs)
    print("claimed")
  } catch let failure as ClientFailure where failure.reason == .conflict {
    print("already claimed")
  }
}
