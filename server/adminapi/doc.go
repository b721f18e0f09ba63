// Package adminapi implements the admin API of a running server. Service is the only implementation that the server
// registers.
//
// Every handler identifies its caller before it returns data or acts, and records the caller in the audit log through
// package access. Changes and occasional reads fail if that record cannot be written. Reads that monitoring repeats,
// such as the status, are recorded once an hour and never wait for the log.
//
// The package makes no decisions about rotations: rotate/phases makes them and rotate/controller carries them out.
package adminapi
