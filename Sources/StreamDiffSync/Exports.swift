// The library that programs import. Programs.md lists what it supports.
@_exported public import StreamDiffDeploy
@_exported public import StreamDiffPublish
