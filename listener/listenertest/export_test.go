package listenertest

import (
	"context"
	"slices"
)

// CheckWithout is Check without one kind of schedule.
func CheckWithout(ctx context.Context, m Model, without string) error {
	return check(ctx, m, func(c *checker) []schedule {
		return slices.DeleteFunc(c.schedules(), func(s schedule) bool { return s.kind == kind(without) })
	})
}
