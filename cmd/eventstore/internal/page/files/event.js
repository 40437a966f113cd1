// Shows one event: as a row of a list, and with all its fields.
import {get, oneAtATime} from './api.js';
import {fill, h, link, note, shortName, size, streamLink} from './dom.js';
import {time} from './time.js';

const tokens = /"(?:[^"\\]|\\.)*"?|\{\s*\}|\[\s*\]|[{}[\],:]|[^\s"{}[\],:]+/g;
const maxIndent = 20;
const maxGist = 300; // characters of the data or the reason in a row, which is more than fit

// layOut indents JSON, which may be cut off. It does not parse it, because that would round large numbers.
function layOut(text) {
  const all = text.match(tokens) ?? [];
  let depth = 0;
  const newLine = () => '\n' + '  '.repeat(Math.min(depth, maxIndent));
  return all.map((token, i) => {
    switch (token) {
      case '{': case '[': depth++; return token + newLine();
      case '}': case ']': depth--; return newLine() + token;
      case ',': return token + newLine();
      case ':': return ': ';
    }
    return h(all[i + 1] === ':' ? 'span.key' : token[0] === '"' ? 'span.string' : 'span.literal', null, token);
  });
}

// part shows the data, the metadata or the reason for parking of an event that was read from a stream.
export function part(stream, e, name, title) {
  const {kind, text, cut, size: bytes} = e[name];
  const status = h('p.error', {role: 'alert'});
  const save = oneAtATime(async () => {
    try {
      const href = URL.createObjectURL(await get('download', {stream, at: e.at, part: name}));
      h('a', {href, download: `${e.id}-${name}.${{json: 'json', text: 'txt', binary: 'bin'}[kind]}`}).click();
      setTimeout(() => URL.revokeObjectURL(href), 60_000);
    } catch (error) {
      fill(status, error.message);
    }
  });
  return h('section', null,
    h('div.caption', null, h('h3', null, title), h('span', null, size(bytes), cut && ', only the beginning is shown'),
      bytes > 0 && h('button.plain', {click: save, 'aria-label': `Download ${name}`}, 'Download')),
    status, bytes > 0 && h(`pre.${kind}`, {tabindex: 0}, kind === 'json' ? layOut(text) : text));
}

const eventLink = p => link(`${p.number}@${shortName(p.stream)}`, 'event', {stream: p.stream, at: p.number});

// fields shows everything about an event that was read from a stream.
export function fields(stream, e) {
  const field = (name, ...value) => h('div', null, h('dt', null, name), h('dd', null, value));
  const inAll = stream === '$all';
  return h('div.fields', null,
    h('div', null,
      e.target && !inAll && note('The target of this link has been deleted, or you are not allowed to read it.'),
      e.reason && part(stream, e, 'reason', 'Reason for parking'),
      part(stream, e, 'data', 'Data'), e.metadata.size > 0 && part(stream, e, 'metadata', 'Metadata')),
    h('dl', null,
      field('Stream', streamLink(e.stream)),
      field('Event number', link(e.number, 'event', inAll ? {stream, at: e.at} : {stream: e.stream, at: e.number})),
      inAll && field('Position', e.at),
      e.link && field('Link', eventLink(e.link)),
      e.target && field('Target', eventLink(e.target)),
      e.correlation && field('Correlation ID',
        link(shortName(e.correlation), 'correlation', {id: e.correlation, ...inAll ? {stream, at: e.at} : {stream: e.stream, at: e.number}})),
      field('Event ID', e.id),
      field('Created', time(e.created), h('br'), e.created)));
}

// openName is what the address of the page calls an opened event.
export const openName = (stream, e) => `${e.at}@${stream}`;

// row shows an event in one line, which opens. The fields are built when it opens for the first time.
export function row(stream, e) {
  const isDead = e.target && stream !== '$all';
  const place = isDead ? e.target : e;
  const gist = e.data.kind === 'binary' ? `binary, ${size(e.data.size)}` : e.data.text.slice(0, maxGist);
  const details = h('details', {'data-at': e.at, 'data-open': openName(stream, e), 'data-id': e.id},
    h('summary', null,
      h('span.place', null, place.stream !== stream && h('bdi', null, shortName(place.stream)), h('span.muted', null, `#${place.number}`)),
      h('span.type', null, isDead ? 'dead link' : e.type),
      e.reason ? h('span.reason', null, e.reason.text.slice(0, maxGist)) : h('span.gist', null, gist),
      time(e.created)));
  details.addEventListener('toggle', () => details.append(fields(stream, e)), {once: true});
  return details;
}
