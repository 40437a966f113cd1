// The views of streams and events. A view gets the parameters of its URL, and a signal that ends when the user leaves it.
import {get, reload, repeat} from './api.js';
import {count, fill, h, heading, link, note, number, streamLink, table, time, url} from './dom.js';
import {fields, row, rows} from './event.js';

const maxStreams = 100; // rows of the list of streams
const maxLive = 200; // rows of a live list

const isIndex = name => !!name?.startsWith('$idx-');
const checkbox = (label, attributes) => h('label.check', null, h('input', {type: 'checkbox', ...attributes}), label);
const textbox = attributes => h('input', {type: 'search', autocapitalize: 'off', autocomplete: 'off', spellcheck: 'false', ...attributes});

export async function streams(params, signal) {
  const recent = await get('streams', {}, signal).catch(error => {
    if (error.kind !== 'denied' || !localStorage.getItem('key')) throw error;
  });
  const search = textbox({'aria-label': 'Stream or category', placeholder: 'Search, or name a stream, category or index', value: params.search});
  const system = checkbox('System streams', {checked: !!params.system});
  const result = h('div.streams');
  const show = () => {
    if (!recent) return fill(result, note('You may not read $all, so there is no list. Open a stream by its name.'));
    const text = search.value.toLowerCase();
    const withSystem = system.control.checked || text.startsWith('$');
    const found = recent.streams.filter(s => (withSystem || !s.stream.startsWith('$')) && s.stream.toLowerCase().includes(text));
    fill(result,
      found.length > 0 && table(['Stream', 'Last event', ' Last number', ' Written'],
        found.slice(0, maxStreams).map(s => [streamLink(s.stream), s.type, s.number, time(s.created)])),
      h('p.foot', {role: 'status'}, `${count(found.length, 'stream')} in the last ${count(recent.searched, 'event')}. `,
        found.length > maxStreams && `The first ${maxStreams} are shown. `, 'Any other stream opens by its name.'));
  };
  const input = () => {
    history.replaceState(null, '', url('streams', {search: search.value, system: system.control.checked && 1}));
    show();
  };
  const submit = event => {
    event.preventDefault();
    location.hash = url('stream', {name: (event.submitter?.value ?? '') + search.value});
  };
  search.required = true;
  show();
  return [
    heading('', 'Streams'),
    h('form.filters', {input, submit}, search, h('button', null, 'Open stream'), h('button', {value: '$ce-'}, 'Open category'), recent && system),
    result,
  ];
}

// eventPage shows a page of a stream, the newest event first. view and own make its URLs. filter goes to the handler.
async function eventPage(stream, view, own, filter, params, signal) {
  const {from, forward} = params;
  const page = await get('events', {stream, ...filter, from, forward}, signal).catch(error => {
    if (error.kind !== 'missing') throw error;
    return {events: [], head: 'start', end: true, missing: true};
  });
  const home = isIndex(stream) ? '$all' : stream; // where the events have their places
  const list = rows(home, forward ? page.events.reverse() : page.events);
  const foot = h('div');
  const after = element => element && `after ${element.dataset.at}`;
  let older = forward ? from !== 'start' && after(list.lastChild) : !page.end && page.next;
  const newer = forward ? !page.end && page.next : from && after(list.firstChild);
  const showFoot = () => {
    const step = (text, enabled, to) => h('a.button', {href: enabled ? url(view, {...own, ...to}) : undefined}, text);
    fill(foot,
      !list.firstChild && (page.missing ? missing(filter.prefix || stream) : note(page.end ? 'No events.' : `No match among ${count(page.searched, 'event')}. Go on to search further.`)),
      !page.missing && h('nav.pages', {'aria-label': 'Pages'},
        step('Newest', from, {}), step('Newer', newer, {from: newer, forward: 1}),
        step('Older', older, {from: older}), step('Oldest', older || !forward && from, {from: 'start', forward: 1})));
  };
  showFoot();
  if (from) return {tool: h('a.button', {href: url(view, own)}, 'Go live'), body: [list, foot]};

  const status = h('p.error', {role: 'alert'});
  const live = checkbox('Live', {checked: true});
  let head = page.head;
  repeat(1000, signal, status, async () => {
    if (!live.control.checked) return;
    let news = await get('events', {stream, ...filter, from: head, forward: 1}, signal).catch(error => {
      if (error.kind !== 'missing') throw error;
      if (!page.missing) reload();
    });
    if (!news) return;
    head = news.next;
    if (!news.end) { // more is new than a page holds, so show the newest page
      news = await get('events', {stream, ...filter}, signal);
      [head, older] = [news.head, !news.end && news.next];
      news.events.reverse();
      fill(list);
    } else if (news.events.length === 0) {
      return;
    }
    for (const e of news.events) {
      list.prepend(row(home, e));
      list.firstChild.classList.add('new');
    }
    while (list.children.length > maxLive) {
      list.lastChild.remove();
      older = after(list.lastChild);
    }
    page.missing = false;
    if (!foot.contains(document.activeElement)) showFoot();
  });
  return {tool: live, body: [status, list, foot]};
}

function missing(stream) {
  if (isIndex(stream)) return note('The server has no index with this name, or the index is stopped.');
  if (!stream.startsWith('$ce-')) return note('This stream does not exist, or is deleted. New events appear here.');
  return note('This category has no events, or the server does not run the projection $by_category. ',
    link('Search all events for it.', 'all', {prefix: stream.slice(4) + '-'}), ' ',
    link('From 25.1 on, open its index.', 'stream', {name: '$idx-ce-' + stream.slice(4)}));
}

export async function stream(params, signal) {
  const {name = ''} = params;
  if (name === '$all') return all(params, signal);
  const {tool, body} = await eventPage(name, 'stream', {name}, {}, params, signal);
  return [name.startsWith('$ce-') ? heading('Category', name.slice(4), tool) : heading(isIndex(name) ? 'Index' : 'Stream', name, tool), body];
}

export async function all(params, signal) {
  const filter = {prefix: params.prefix, type: params.type, system: params.system};
  const {tool, body} = await eventPage('$all', 'all', filter, filter, params, signal);
  const submit = event => {
    event.preventDefault();
    location.hash = url('all', Object.fromEntries(new FormData(event.target)));
  };
  const prefix = (name, label) => textbox({name, value: params[name], placeholder: label, 'aria-label': label});
  return [
    heading('', 'All events', tool),
    h('form.filters', {submit}, prefix('prefix', 'Stream begins with'), prefix('type', 'Type begins with'),
      checkbox('System events', {name: 'system', value: 1, checked: !!params.system}), h('button', null, 'Filter')),
    body,
  ];
}

export async function event({stream, at}, signal) {
  const e = await get('event', {stream, at}, signal);
  const around = url('stream', {name: stream, from: `at ${at}`, system: stream === '$all' && 1});
  return [heading('Event', e.type, h('a.button', {href: around}, 'Show in the stream')), h('div.card', null, fields(stream, e))];
}

export async function correlation({id, stream, at}, signal, progress) {
  let limited;
  try {
    for (let from, searched = 0; stream !== '$all';) {
      const found = await get('position', {stream, at, from}, signal);
      if (found.position) [stream, at] = ['$all', found.position];
      from = found.next;
      progress(`Looking for the event in $all: ${number(searched += found.searched)} events so far.`);
    }
    history.replaceState(null, '', url('correlation', {id, stream, at}));
  } catch (error) {
    if (error.kind !== 'denied') throw error;
    limited = note('You may not read $all, so these are only the events of ', streamLink(stream), '.');
  }
  const {events, searched, complete} = await get('correlation', {id, stream, at}, signal);
  return [
    heading('Correlation id', id), limited, rows(stream, events),
    h('p.foot', null, `${count(events.length, 'event')} among ${complete ? 'all' : 'the nearest'} ${number(searched)}, the oldest first.`),
  ];
}
