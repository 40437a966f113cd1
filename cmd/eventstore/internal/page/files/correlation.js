// The view of the events with one correlation id.
import {get, unless} from './api.js';
import {count, fill, h, heading, link, note, number, refill, streamLink, textbox, url} from './dom.js';
import {row, rows} from './event.js';
import {findPosition} from './jump.js';
import {time} from './time.js';

const maxFound = 1000; // after so many events, a lookup offers no further search

export async function correlation(params, signal, progress) {
  const {id, at} = params;
  const input = textbox({value: id, required: true, 'aria-label': 'Correlation ID', placeholder: 'Correlation ID'});
  const submit = event => {
    event.preventDefault();
    location.hash = url('correlation', {id: input.value.trim()});
  };
  return [
    id ? heading('Correlation ID', id) : heading('', 'Correlation'),
    h('form.filters.single', {submit}, input, h('button', null, 'Look up')),
    !id ? note('Find the events whose metadata has this value as $correlationId.') : await (at ? around : lookUp)(params, signal, progress),
  ];
}

// around shows the events near one that has the id.
async function around({id, stream, at}, signal, progress) {
  let limited;
  if (stream !== '$all') {
    const found = await findPosition(stream, at, signal, progress).catch(unless('denied'));
    if (found.denied) limited = note('You are not allowed to read $all, so this list has only the events of ', streamLink(stream), '.');
    else history.replaceState(null, '', url('correlation', {id, stream: stream = '$all', at: at = found}));
  }
  const {events, searched, complete} = await get('correlation', {id, stream, at}, signal);
  return [
    limited, rows(stream, events),
    h('p.foot', null, `${count(events.length, 'event')} among ${complete ? 'all' : 'the nearest'} ${number(searched)}, oldest first. `,
      (limited || !complete) && link('Search the whole server for this ID.', 'correlation', {id})),
  ];
}

// lookUp reads two sources backward. $bc-ID has events of any age, but its projection may be stopped or behind. So the
// end of $all is searched too.
async function lookUp({id}, signal) {
  const log = {stream: '$all', correlation: id, events: [], searched: 0};
  const links = {stream: '$bc-' + id, events: [], searched: 0};
  const result = h('div');
  const status = h('p.error', {role: 'alert'});
  const read = async source => {
    if (source.end) return;
    const {stream, correlation, next: from} = source;
    const page = await get('events', {stream, correlation, from}, signal).catch(unless('missing', 'denied', 'deleted'));
    if (source.next !== from) return; // the button was pressed twice
    Object.assign(source, page, page.events ? {events: [...source.events, ...page.events], searched: source.searched + page.searched} : {end: true});
  };
  const search = async () => {
    await Promise.all([read(log), read(links)]);
    const name = e => `${(e.target ?? e).number}@${(e.target ?? e).stream}`;
    const inLog = new Set(log.events.map(name));
    const found = [...log.events.map(e => row('$all', e)), ...links.events.filter(e => !inLog.has(name(e))).map(e => row(links.stream, e))];
    const further = () => search().then(() => fill(status), error => signal.aborted || fill(status, error.message));
    refill(result,
      found.length > 0 ? h('div.card.events', null, found.reverse()) : note(log.denied && links.denied ? 'Nothing could be searched.' : 'No event with this ID was found.'),
      h('p.foot', {role: 'status'}, found.length > 0 && `${count(found.length, 'event')}, oldest first. `, extent(log, links)),
      !(log.end && links.end) && found.length < maxFound && h('nav.pages', null, h('button', {click: further}, 'Search further back')));
  };
  await search();
  return [result, status];
}

// extent says how far a lookup has looked.
function extent(log, links) {
  const searched = log.denied ? 'You are not allowed to search $all.'
    : log.end ? `Searched all ${count(log.searched, 'event')}.`
      : [`Searched the last ${count(log.searched, 'event')}, back to `, time(log.reached), '.'];
  if (links.denied) return [searched, ` You are not allowed to read ${links.stream}.`];
  if (links.events.length > 0) return [searched, links.end ? ' Read all of ' : ' Read the newest events of ', streamLink(links.stream), '.'];
  return [searched, (log.denied || !log.end) && ` There is no stream ${links.stream}, which the $by_correlation_id projection would write.`];
}
