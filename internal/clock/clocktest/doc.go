// Package clocktest gives groups of goroutines wall clocks of their own, so that a test can run several servers and
// agents in one synctest bubble and set the clock of each. Timers and the monotonic clock stay those of the bubble.
//
// Certificates are verified inside crypto/tls and crypto/x509, where no clock can be injected. The package therefore
// redirects the call with which time.Now reads the runtime's clock, in the memory of the test process. That works on
// linux/amd64; elsewhere Set skips the test. Goroutines without a Clock are unaffected. Only tests may import it.
package clocktest
