// Shows a page of a stream, the newest event first: the live page, a page at a checkpoint, or the events around a jump.
import {get, reload, repeat, unless} from './api.js';
import {checkbox, count, fill, h, link, note, url} from './dom.js';
import {row, rows} from './event.js';
import {findPlace} from './jump.js';
import {time} from './time.js';

const maxLive = 200; // rows of a live list
const context = 5; // newer events above the place of a jump

export const isIndex = name => !!name?.startsWith('$idx-');
const after = e => e && `after ${e.at}`;

// eventPage returns the parts of a view. view and own make its URLs. filter goes to the handler.
export async function eventPage({stream, view, own, filter}, params, signal, progress) {
  const read = async range => ({events: [], head: 'start', end: true, ...await get('events', {stream, ...filter, ...range}, signal).catch(unless('missing'))});
  const home = isIndex(stream) ? '$all' : stream; // where the events have their places
  const isLive = !params.from && !params.at && !params.time;
  let page;
  if (params.at || params.time) {
    const found = await findPlace(stream, params, signal, progress).catch(error => params.at ? Promise.reject(error) : unless('missing')(error));
    const at = found.missing ? '' : found;
    history.replaceState(null, '', url(view, {...own, time: params.time, at})); // so that nobody has to search again
    page = await pageAround(read, home, at, params.time);
  } else {
    page = await pageFrom(read, home, params);
  }
  const foot = h('div');
  const showFoot = () => {
    const step = (text, enabled, to) => h('a.button', {href: enabled ? url(view, {...own, ...to}) : undefined}, text);
    const empty = page.end ? 'No events.' : `No match among ${count(page.searched, 'event')}. Continue to the next page to search further.`;
    fill(foot,
      !page.list.querySelector('details') && (page.missing ? missing(filter.prefix || stream) : note(empty)),
      !page.missing && h('nav.pages', {'aria-label': 'Pages'},
        step('Newest', !isLive, {}), step('Newer', page.newer, {from: page.newer, forward: 1}),
        step('Older', page.older, {from: page.older}), step('Oldest', page.older || !params.forward && params.from, {from: 'start', forward: 1})));
  };
  showFoot();
  if (!isLive) return {tool: h('a.button', {href: url(view, own)}, 'Go live'), body: [page.list, foot]};
  const {tool, status, held} = follow(page, read, home, !isIndex(stream) && !isIndex(filter.prefix), signal, () => foot.contains(document.activeElement) || showFoot());
  return {tool, body: [status, held, page.list, foot]};
}

// pageFrom and pageAround return a page with its list, and with the checkpoints older and newer if there is more.
async function pageFrom(read, home, {from, forward}) {
  const page = await read({from, forward});
  const events = forward ? page.events.reverse() : page.events;
  return {
    ...page, list: rows(home, events),
    older: forward ? from !== 'start' && after(events.at(-1)) : !page.end && page.next,
    newer: forward ? !page.end && page.next : from && after(events[0]),
  };
}

async function pageAround(read, home, at, when) {
  const [later, earlier] = await Promise.all([read({from: at ? `after ${at}` : 'start', forward: 1}), at ? read({from: `at ${at}`}) : {events: [], end: true}]);
  const above = (at ? later.events.slice(0, context) : later.events).toReversed();
  const list = rows(home, [...above, ...earlier.events]);
  const first = list.children[above.length] ?? null;
  if (!when && first?.dataset.at === at) first.classList.add('target');
  else if (!later.missing) list.insertBefore(h('p.target.marker', null, when ? time(when) : `This list has no event ${at}`), first);
  return {
    list, missing: later.missing, end: later.end && earlier.end, searched: (later.searched ?? 0) + (earlier.searched ?? 0),
    older: !earlier.end && earlier.next, newer: above.length < later.events.length ? after(above[0]) : !later.end && later.next,
  };
}

// follow adds new events to a page. While an event is open, it holds them back, so that nothing moves.
// isOn is false for an index, because the server sorts all of it for each poll.
function follow(page, read, home, isOn, signal, changed) {
  const {list} = page;
  const status = h('p.error', {role: 'alert'});
  const tool = checkbox('Live', {checked: isOn});
  const held = h('button.primary.held', {hidden: true, click: () => {
    for (const opened of list.querySelectorAll('[open]')) opened.open = false;
    release();
    list.querySelector('summary').focus();
  }});
  let waiting = []; // the oldest first
  let gap; // is set if events are missing between the list and the waiting ones. older is where they begin

  function release() {
    held.hidden = true;
    if (waiting.length === 0 && !gap) return;
    if (gap) {
      page.older = gap.older;
      fill(list);
    }
    for (const e of waiting) {
      list.prepend(row(home, e));
      list.firstChild.classList.add('new');
    }
    while (list.children.length > maxLive) {
      list.lastChild.remove();
      page.older = after(list.lastChild.dataset);
    }
    [waiting, gap, page.missing] = [[], undefined, false];
    changed();
  }

  repeat(1000, signal, status, async () => {
    if (!tool.control.checked) return;
    const news = await read({from: page.head, forward: 1});
    if (news.missing) return page.missing || reload();
    if (news.end && waiting.length + news.events.length <= maxLive) {
      waiting.push(...news.events);
      page.head = news.next;
    } else { // more is new than a page holds, so take the newest page
      const newest = await read({});
      [waiting, page.head, gap] = [newest.events.reverse(), newest.head, {older: !newest.end && newest.next}];
    }
    if (!list.querySelector('[open]')) return release();
    fill(held, `Show ${gap ? 'the new events' : count(waiting.length, 'new event')}`).hidden = waiting.length === 0;
  });
  return {tool, status, held};
}

function missing(stream) {
  if (isIndex(stream)) return note('The server has no index with this name, or the index is stopped.');
  if (!stream.startsWith('$ce-')) return note('This stream does not exist, or has been deleted. New events will appear here.');
  return note('This category has no events, or the server is not running the $by_category projection. ',
    link('Search all events for it.', 'all', {prefix: stream.slice(4) + '-'}), ' ',
    link('On 26.1 or later, open its index.', 'stream', {name: '$idx-ce-' + stream.slice(4)}));
}
