// Package simulation is a random operator. It runs the real commands against whole servers and agents in a world of
// test/simulation/world, injects faults, and checks what the workloads hold. README.md says how to run it and how to
// extend it.
//
// A step is an operation with its arguments. choose.go draws steps from a seed, and operations.go lists what each does.
// checks.go and status.go have the checks that run all the time, command.go the check of each command's effect, and
// settle.go the check of recovery. exceptions.go has the limits under which a check need not hold.
package simulation
