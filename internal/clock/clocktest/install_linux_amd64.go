package clocktest

import (
	"encoding/binary"
	"errors"
	"os"
	"reflect"
	"runtime"
	"syscall"
	"time"
	"unsafe"
)

// supported makes a failure of install fail the test, instead of skipping it.
const supported = true

// installed is the error of install, or nil.
var installed = install()

// install patches the machine code of time.Now, so that its CALL of time.runtimeNow calls now instead.
func install() error {
	// A CALL is the opcode, followed by a 32-bit offset from the next instruction.
	const opCall, callSize = 0xe8, 5
	entry := reflect.ValueOf(time.Now).UnsafePointer()
	for at := entry; runtime.FuncForPC(uintptr(at)).Entry() == uintptr(entry); at = unsafe.Add(at, 1) {
		code := unsafe.Slice((*byte)(at), callSize)
		next := uintptr(at) + callSize
		target := next + uintptr(int32(binary.LittleEndian.Uint32(code[1:])))
		if f := runtime.FuncForPC(target); code[0] != opCall || f == nil || f.Name() != "time.runtimeNow" {
			continue
		}
		closure := &target // a func value points to the address of its code
		runtimeNow = *(*func() (int64, int32, int64))(unsafe.Pointer(&closure))
		// The code is read-only. Make two pages writable, because the instruction may cross a page boundary.
		size := os.Getpagesize()
		pages := unsafe.Slice((*byte)(unsafe.Add(at, -int(uintptr(at)%uintptr(size)))), 2*size)
		if err := syscall.Mprotect(pages, syscall.PROT_READ|syscall.PROT_WRITE|syscall.PROT_EXEC); err != nil {
			return os.NewSyscallError("mprotect", err)
		}
		binary.LittleEndian.PutUint32(code[1:], uint32(reflect.ValueOf(now).Pointer()-next))
		return syscall.Mprotect(pages, syscall.PROT_READ|syscall.PROT_EXEC)
	}
	return errors.New("time.Now does not call time.runtimeNow in this version of Go; update package clocktest")
}
