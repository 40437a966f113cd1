package faultnet

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Direction is a direction of a connection.
type Direction uint8

// The directions.
const (
	ToServer Direction = iota // from the dialling end
	ToClient
)

var directionNames = [...]struct{ text, code string }{{"to-server", "ToServer"}, {"to-client", "ToClient"}}

// String returns to-server or to-client.
func (d Direction) String() string {
	if int(d) < len(directionNames) {
		return directionNames[d].text
	}
	return "Direction(" + strconv.Itoa(int(d)) + ")"
}

// Kind is a kind of fault.
type Kind uint8

// The kinds of faults. The package comment has a table of what each end notices.
const (
	// Cut closes the connection. The bytes before the place are delivered, and then both directions end.
	Cut Kind = iota + 1
	// Reset breaks the connection. Bytes in flight in both directions are lost.
	Reset
	// HalfClose ends only this direction.
	HalfClose
	// Delay delays the byte at the place, and all bytes after it, by Fault.Wait.
	Delay
	// Stall holds back all further bytes of this direction until the client closes the connection.
	Stall
	// Swallow loses all further bytes to the server, while Write succeeds. In the direction to the client it does the
	// same as Stall.
	Swallow
	// Duplicate sends a frame twice. It is the frame that has the place, or the first one that starts at that byte of
	// the stream or later.
	Duplicate
	// Drip sends one byte at a time from the place on, with a pause of Fault.Wait between two, for Fault.Bytes bytes.
	Drip
)

var kindNames = [...]struct{ text, code string }{
	{"nothing", "Kind(0)"},
	{"cut", "Cut"},
	{"reset", "Reset"},
	{"half-close", "HalfClose"},
	{"delay", "Delay"},
	{"stall", "Stall"},
	{"swallow", "Swallow"},
	{"duplicate", "Duplicate"},
	{"drip", "Drip"},
}

// String returns the name in lower case.
func (k Kind) String() string {
	if int(k) < len(kindNames) {
		return kindNames[k].text
	}
	return "Kind(" + strconv.Itoa(int(k)) + ")"
}

// At returns a fault of this kind at a place, for kinds that need no other settings.
func (k Kind) At(p Place) Fault { return Fault{Kind: k, At: p} }

// Place is a byte of a connection. Byte is the number of bytes before it: in the frame, or in the stream if Frame is
// 0. Byte 0 of a frame is the boundary before the frame. If the frame has fewer bytes, the place is its last byte.
type Place struct {
	Conn  int // in the order of successful dials, beginning with 1; 0: every connection
	Dir   Direction
	Frame int // the first one is 1; 0: Byte counts from the start of the stream
	Byte  int64
}

// String returns a short string without spaces, for the name of a subtest: conn1-to-server-frame3+2.
func (p Place) String() string {
	conn := "every"
	if p.Conn > 0 {
		conn = strconv.Itoa(p.Conn)
	}
	if p.Frame == 0 {
		return fmt.Sprintf("conn%s-%s-byte%d", conn, p.Dir, p.Byte)
	}
	return fmt.Sprintf("conn%s-%s-frame%d+%d", conn, p.Dir, p.Frame, p.Byte)
}

// Code returns the place as Go code.
func (p Place) Code() string {
	var b strings.Builder
	fmt.Fprintf(&b, "faultnet.Place{Conn: %d, Dir: faultnet.%s", p.Conn, directionNames[p.Dir].code)
	if p.Frame != 0 {
		fmt.Fprintf(&b, ", Frame: %d", p.Frame)
	}
	fmt.Fprintf(&b, ", Byte: %d}", p.Byte)
	return b.String()
}

// Fault is what happens at a place. It happens once on each connection of the place.
type Fault struct {
	Kind  Kind
	At    Place
	Wait  time.Duration // for Delay: how long; for Drip: the pause between two bytes
	Bytes int64         // for Drip: how many bytes; 0: all that follow
}

// String describes the fault in a few words.
func (f Fault) String() string {
	s := f.Kind.String()
	if f.Wait != 0 {
		s += " " + f.Wait.String()
	}
	if f.Bytes != 0 {
		s += fmt.Sprintf(" %d bytes", f.Bytes)
	}
	return s + " at " + f.At.String()
}

// Code returns the fault as Go code.
func (f Fault) Code() string {
	if f.Wait == 0 && f.Bytes == 0 {
		return fmt.Sprintf("faultnet.%s.At(%s)", kindNames[f.Kind].code, f.At.Code())
	}
	var b strings.Builder
	fmt.Fprintf(&b, "faultnet.Fault{Kind: faultnet.%s, At: %s", kindNames[f.Kind].code, f.At.Code())
	if f.Wait != 0 {
		b.WriteString(", Wait: " + durationCode(f.Wait))
	}
	if f.Bytes != 0 {
		fmt.Fprintf(&b, ", Bytes: %d", f.Bytes)
	}
	b.WriteString("}")
	return b.String()
}

func (f Fault) check() error {
	switch {
	case f.Kind == 0 || int(f.Kind) >= len(kindNames):
		return fmt.Errorf("unknown kind %d", f.Kind)
	case int(f.At.Dir) >= len(directionNames):
		return fmt.Errorf("unknown direction %d", f.At.Dir)
	case f.At.Conn < 0 || f.At.Frame < 0 || f.At.Byte < 0 || f.Wait < 0 || f.Bytes < 0:
		return fmt.Errorf("negative number in %+v", f)
	}
	return nil
}

// Plan says which faults happen. The zero value has none. The same plan always gives the same faults to the same
// connection number.
type Plan struct {
	faults []Fault
	random bool
	seed   uint64
	opts   Options
}

// Faults returns a plan with these faults. Faults at the same place happen in this order. It panics if a fault is not
// valid.
func Faults(faults ...Fault) Plan {
	for _, f := range faults {
		if err := f.check(); err != nil {
			panic("faultnet: " + err.Error())
		}
	}
	return Plan{faults: slices.Clone(faults)}
}

// Conn returns the faults of a connection. The first connection is 1.
func (p Plan) Conn(conn int) []Fault {
	if p.random {
		return p.randomConn(conn)
	}
	var faults []Fault
	for _, f := range p.faults {
		if f.At.Conn == conn || f.At.Conn == 0 {
			f.At.Conn = conn
			faults = append(faults, f)
		}
	}
	return faults
}

// Fixed returns a plan that lists the faults of the first connections. Use it to shorten a random plan that makes a
// test fail.
func (p Plan) Fixed(conns int) Plan {
	var faults []Fault
	for i := range conns {
		faults = append(faults, p.Conn(i+1)...)
	}
	return Plan{faults: faults}
}

// Seed returns the seed of a random plan. It returns false for other plans.
func (p Plan) Seed() (uint64, bool) { return p.seed, p.random }

// String returns the plan as Go code.
func (p Plan) String() string {
	switch {
	case p.random:
		return fmt.Sprintf("faultnet.Random(%d, %s)", p.seed, p.opts.code())
	case len(p.faults) == 0:
		return "faultnet.Faults()"
	}
	var b strings.Builder
	b.WriteString("faultnet.Faults(\n")
	for _, f := range p.faults {
		b.WriteString("\t" + f.Code() + ",\n")
	}
	b.WriteString(")")
	return b.String()
}

// durationCode returns d as Go code, in the largest unit without a fraction.
func durationCode(d time.Duration) string {
	for _, u := range []struct {
		unit time.Duration
		name string
	}{{time.Minute, "Minute"}, {time.Second, "Second"}, {time.Millisecond, "Millisecond"}, {time.Microsecond, "Microsecond"}} {
		if d == u.unit {
			return "time." + u.name
		}
		if d%u.unit == 0 {
			return fmt.Sprintf("%d * time.%s", d/u.unit, u.name)
		}
	}
	return fmt.Sprintf("%d * time.Nanosecond", d)
}
