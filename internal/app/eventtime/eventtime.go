// Package eventtime keeps in an event's metadata the time with which its writer has applied it to a state.
//
// The stored format is the top-level key eventsrcTime of a JSON object. Its value is a string in RFC 3339:
//
//	{"other":1,"eventsrcTime":"2027-01-08T19:40:39.1234Z"}
//
// The library writes it as the last key, in UTC and without spaces, which is the fastest to read. Any other layout
// counts too, because a server encodes the metadata anew in an append to several streams.
package eventtime

import (
	"time"

	"github.com/goeventstore/eventstore/internal/base/jsonmember"
)

// Key is the metadata key.
const Key = "eventsrcTime"

// beforeTime is what the library writes in front of the time.
const beforeTime = `"` + Key + `":"`

var member = jsonmember.NewKey(Key)

// InPlace takes a *typed.Registry[any], and returns one that gives events the time of their writer without copying
// them. It is for a reader whose events nobody else has. Package typed sets this variable.
var InPlace func(registry any) any

// In returns the writer's time in UTC, or false if the metadata has no such key at its top level, or the value is not a
// time.
func In(metadata []byte) (time.Time, bool) {
	if t, isUsual := usualTime(lastValue(metadata)); isUsual {
		return t, true
	}

	var t time.Time
	if text := member.StringIn(metadata); text == nil || t.UnmarshalText(text) != nil {
		return time.Time{}, false
	}
	return t.UTC(), true
}

// lastValue returns the metadata from the text of the time on if it ends as the library writes it, and otherwise nil.
func lastValue(metadata []byte) []byte {
	const shortest = len(`2006-01-02T15:04:05Z"}`)
	end := len(metadata)
	if end <= len(beforeTime)+shortest || metadata[0] != '{' || metadata[end-1] != '}' {
		return nil
	}

	// Most times have nine digits after the period, and the others have fewer.
	for start := max(end-shortest-len(".999999999"), len(beforeTime)+1); start <= end-shortest; start++ {
		if metadata[start-1] != '"' || string(metadata[start-len(beforeTime):start]) != beforeTime {
			continue
		}
		if before := metadata[start-len(beforeTime)-1]; before == ',' || before == '{' {
			return metadata[start:]
		}
	}
	return nil
}

// usualTime parses b if that is a time as the library writes it, followed by the end of a string and of an object. A
// load does this for each event, and package time needs twice as long.
func usualTime(b []byte) (t time.Time, isUsual bool) {
	const seconds = len("2006-01-02T15:04:05")
	if len(b) < seconds+len(`Z"`) || b[4] != '-' || b[7] != '-' || b[10] != 'T' || b[13] != ':' || b[16] != ':' {
		return t, false
	}

	century, year, month, day := twoDigits(b[0:]), twoDigits(b[2:]), twoDigits(b[5:]), twoDigits(b[8:])
	hour, minute, second := twoDigits(b[11:]), twoDigits(b[14:]), twoDigits(b[17:])
	isDate := century == 20 && year < 100 && 1 <= month && month <= 12 && day >= 1
	if !isDate || hour > 23 || minute > 59 || second > 59 {
		return t, false
	}

	// From 2000 to 2099, each fourth year is a leap year.
	starts := &monthStarts[min(year%4, 1)]
	if day > starts[month]-starts[month-1] {
		return t, false
	}
	days := 365*year + (year+3)/4 + starts[month-1] + day - 1

	nanos, rest := cutFraction(b[seconds:])
	if string(rest) != `Z"}` {
		return t, false
	}

	const year2000 = 946_684_800
	return time.Unix(year2000+int64(days)*86400+int64(hour*3600+minute*60+second), nanos).UTC(), true
}

// monthStarts has the days before each month and before the next year, for a leap year and for any other.
var monthStarts = [2][13]int{
	{0, 31, 60, 91, 121, 152, 182, 213, 244, 274, 305, 335, 366},
	{0, 31, 59, 90, 120, 151, 181, 212, 243, 273, 304, 334, 365},
}

// twoDigits returns the number with which b begins, or 100 if it does not begin with two digits.
func twoDigits(b []byte) int {
	tens, ones := b[0]-'0', b[1]-'0'
	if tens > 9 || ones > 9 {
		return 100
	}
	return int(tens)*10 + int(ones)
}

// cutFraction removes a period and one to nine digits from the start of b, if it has them, and returns them as
// nanoseconds.
func cutFraction(b []byte) (nanos int64, rest []byte) {
	if b[0] != '.' {
		return 0, b
	}

	end := 1
	for ; end < min(len(b), 10) && b[end]-'0' <= 9; end++ {
		nanos = nanos*10 + int64(b[end]-'0')
	}
	if end == 1 {
		return 0, b
	}

	for range 10 - end {
		nanos *= 10
	}
	return nanos, b[end:]
}
