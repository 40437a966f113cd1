package swarm

import (
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"
)

// plan is all that a run does on purpose.
type plan struct {
	seed    uint64
	options []string // in the order of choices
	steps   []step
}

// step begins an action, which goes on in the background. Then it writes events and waits.
type step struct {
	action string
	number int // below 60; it selects the pod, and the action may use it too
	lasts  time.Duration
	writes int
	wait   time.Duration
}

// The rows of both tables by their names. They are set in init, because the rows refer to them.
var (
	optionNamed = map[string]option{}
	actionNamed = map[string]action{}
)

func init() {
	for _, c := range choices {
		for _, o := range c.options {
			optionNamed[o.name] = o
		}
	}
	for _, a := range actions {
		actionNamed[a.name] = a
	}
}

func isName(name string) bool { return optionNamed[name].name != "" || actionNamed[name].name != "" }

// mustBeNames keeps a mistyped name from disabling a check in silence.
func mustBeNames(names []string) {
	for _, name := range names {
		if !isName(name) {
			panic(fmt.Sprintf("the swarm has no option or action %q", name))
		}
	}
}

// condition says whether a plan may have a row. That of an option sees only the options above it. nil allows it always.
type condition func(plan) bool

func (c condition) holds(p plan) bool { return c == nil || c(p) }

func withAny(names ...string) condition { return func(p plan) bool { return p.has(names...) } }
func without(names ...string) condition { return func(p plan) bool { return !p.has(names...) } }

func (c condition) and(other condition) condition {
	return func(p plan) bool { return c(p) && other(p) }
}

func (c condition) or(other condition) condition {
	return func(p plan) bool { return c(p) || other(p) }
}

// newPlan leaves out the options and steps that are not allowed.
func newPlan(seed uint64, options []string, steps []step) plan {
	p := plan{seed: seed}
	for _, c := range choices {
		i := slices.IndexFunc(c.options, func(o option) bool { return slices.Contains(options, o.name) && o.allowed.holds(p) })
		if i >= 0 {
			p.options = append(p.options, c.options[i].name)
		}
	}
	p.steps = slices.DeleteFunc(slices.Clone(steps), func(s step) bool { return !actionNamed[s.action].allowed.holds(p) })
	return p
}

// drawPlan returns the plan of a seed. It has the forced names wherever they are allowed, and none of the banned ones.
func drawPlan(seed uint64, forced, banned []string) plan {
	mustBeNames(slices.Concat(forced, banned))
	r := plan{seed: seed}.random("plan")
	share := oneOf(r, 0.3, 0.55, 0.8)
	names := slices.Clone(forced)
	for _, c := range choices {
		name := c.draw(r, share)
		isForced := slices.ContainsFunc(c.options, func(o option) bool { return slices.Contains(forced, o.name) })
		if !isForced && !slices.Contains(banned, name) {
			names = append(names, name)
		}
	}
	p := newPlan(seed, names, nil)

	share = oneOf(r, 0.15, 0.275, 0.4) // few kinds of actions meet each other often
	var kinds []string
	for _, a := range actions {
		isWanted := r.Float64() < share || a.isAlwaysDrawn || slices.Contains(forced, a.name)
		if isWanted && a.allowed.holds(p) && !slices.Contains(banned, a.name) {
			kinds = append(kinds, a.name)
		}
	}
	writes := oneOf(r, []int{0, 0, 0, 0, 1, 5}, []int{0, 0, 1, 3, 10, 60})
	for range 24 {
		p.steps = append(p.steps, step{
			action: oneOf(r, kinds...),
			number: r.IntN(60),
			lasts:  ms(oneOf(r, 20, 1000, 4000, 12_000, 40_000)),
			writes: oneOf(r, writes...),
			wait:   ms(oneOf(r, 0, 0, 3, 50, 400, 1000, 3000, 6000, 18_000)),
		})
	}
	return p
}

// draw returns the name of an option, or "". share is the chance of each switch in this plan.
func (c choice) draw(r *rand.Rand, share float64) string {
	chance := c.chance
	if chance == 0 {
		chance = share
	}
	if r.Float64() >= chance {
		return ""
	}
	return oneOf(r, c.options...).name
}

// has reports whether the plan has any of these options, or a step with any of these actions.
func (p plan) has(names ...string) bool {
	mustBeNames(names)
	isWanted := func(name string) bool { return slices.Contains(names, name) }
	return slices.ContainsFunc(p.options, isWanted) || slices.ContainsFunc(p.steps, func(s step) bool { return isWanted(s.action) })
}

// random has a source for each purpose, so that shrinking one part of a plan leaves the values of the others alone.
func (p plan) random(purpose ...any) *rand.Rand {
	return rand.New(rand.NewPCG(p.seed, uint64(crc32.ChecksumIEEE(fmt.Append(nil, purpose...)))))
}

func (s step) String() string {
	return fmt.Sprintf("%s %d %v %d %v", s.action, s.number, s.lasts, s.writes, s.wait)
}

func (p plan) String() string {
	parts := []string{fmt.Sprint(p.seed, " ", strings.Join(p.options, " "))}
	for _, s := range p.steps {
		parts = append(parts, s.String())
	}
	return strings.Join(parts, ", ")
}

func parsePlan(text string) (plan, error) {
	parts := strings.Split(text, ",")
	digits, options, _ := strings.Cut(parts[0], " ")
	seed, err := strconv.ParseUint(digits, 10, 64)
	if err != nil {
		return plan{}, fmt.Errorf("a plan must begin with its seed: %w", err)
	}
	mustBeNames(strings.Fields(options))
	steps := make([]step, len(parts)-1)
	for i, part := range parts[1:] {
		steps[i], err = parseStep(part)
		if err != nil {
			return plan{}, fmt.Errorf("the step %q must be ACTION NUMBER LASTS WRITES WAIT: %w", part, err)
		}
	}
	return newPlan(seed, strings.Fields(options), steps), nil
}

func parseStep(text string) (s step, err error) {
	var lasts, wait string
	_, err = fmt.Sscan(text, &s.action, &s.number, &lasts, &s.writes, &wait)
	if err != nil {
		return s, err
	}
	mustBeNames([]string{s.action})
	s.lasts, err = time.ParseDuration(lasts)
	if err == nil {
		s.wait, err = time.ParseDuration(wait)
	}
	return s, err
}

func oneOf[T any](r *rand.Rand, values ...T) T { return values[r.IntN(len(values))] }

func ms(n int) time.Duration { return time.Duration(n) * time.Millisecond }
