// The parked messages of a group: their reasons, their list, and replaying or discarding them.
import {get, post, unless} from './api.js';
import {count, fill, h, link, note, number, refill, table} from './dom.js';
import {row} from './event.js';
import {time} from './time.js';

const actions = {
  replay: {verb: 'Replay', style: 'primary', done: 'Replaying', effect: (name, them) => `The consumers of ${name} will receive ${them} again.`},
  discard: {verb: 'Discard', style: 'danger', done: 'Discarded', effect: (name, them) => `The consumers of ${name} will not receive ${them} again. No events are deleted.`},
};

// scope says which messages a selection has.
function scope({count, all}) {
  if (count === '1') return all ? 'This is the only parked message.' : 'This is the oldest parked message. The others stay parked.';
  return all ? 'This includes every parked message.' : 'This includes the selected message and all that were parked before it, whatever the reason.';
}

// ask shows a question, and resolves to whether the user agrees.
function ask(title, text, yes, style) {
  const answer = value => ({click: () => dialog.close(value)});
  const dialog = h('dialog.card', {'aria-labelledby': 'question'}, h('h2', {id: 'question'}, title), h('p', null, text),
    h('div.tools', null, h('button', answer(''), 'Cancel'), h(`button.${style}`, answer('yes'), yes)));
  document.querySelector('main').append(dialog);
  dialog.showModal();
  return new Promise(resolve => dialog.addEventListener('close', () => {
    dialog.remove();
    resolve(dialog.returnValue === 'yes');
  }));
}

// parkedPart returns the elements for the view of a group, and a function that updates them for the state of the group.
// The list begins at the checkpoint from. changed is called after a replay or a discard.
export function parkedPart({stream, name, from = 'start'}, signal, changed) {
  const content = h('div');
  const outcome = h('p.note', {role: 'status', tabindex: -1});
  const button = (route, text, last, tag = 'button') => h(tag, {click: () => act(route, last)}, `${actions[route].verb} ${text}…`);
  const [replayAll, discardAll] = [button('replay', 'all'), button('discard', 'all', undefined, 'button.danger')];
  let shown; // says which parked messages are in the list

  // act replays or discards the messages up to the number last, or all of them.
  async function act(route, last) {
    const {verb, style, effect, done} = actions[route];
    try {
      const {parked, consumers} = await get('group', {stream, name}, signal);
      // A user who may not read the messages can still replay all of them.
      const chosen = discardAll.hidden ? {count: parked, all: true} : await get('parked', {stream, name, last}, signal);
      const messages = count(chosen.count, 'message');
      if (chosen.count === '0') {
        fill(outcome, 'These messages are no longer parked.');
      } else {
        const risk = route === 'replay' && consumers === 0 ? 'Warning: no consumer is connected. The server keeps replayed messages only in memory, ' +
          'so a restart, an election or an update of the group loses them. Start a consumer first. ' : '';
        const text = `${risk}${scope(chosen)} ${effect(name, chosen.count === '1' ? 'it' : 'them')} You cannot undo this.`;
        if (!await ask(`${verb} ${messages}?`, text, `${verb} ${messages}`, style)) return;
        await post(route, {stream, name, count: chosen.count, last: chosen.last});
        fill(outcome, `${done} ${messages}.`);
      }
      shown = undefined;
      await changed();
    } catch (error) {
      fill(outcome, error.kind === 'denied' ? `You are not allowed to ${route} the messages of this group.` : error.message);
    }
    outcome.focus();
  }

  // Servers remove parked messages only from the oldest on. So only the oldest one can be chosen alone.
  const tools = (e, isOldest) => h('div.tools.actions', null,
    Object.keys(actions).map(route => button(route, isOldest ? 'this message' : 'up to here', e.at)));

  async function update(g) {
    if (shown && (content.querySelector('[open]') || document.querySelector('dialog'))) return;
    const {last} = Number(g.parked) ? await get('parked', {stream, name}, signal).catch(unless('denied')) : {};
    const present = `${g.parked} up to ${last}`;
    if (present === shown) return; // reading the reasons is expensive
    const [{reasons}, page] = !Number(g.parked) ? [{}, {}] : await Promise.all([
      get('reasons', {stream, name}, signal).catch(unless('denied')),
      get('events', {stream: g.parkedStream, from, forward: 1}, signal).catch(unless('denied', 'missing')),
    ]);
    if (shown && content.querySelector('[open]')) return;
    [shown, replayAll.hidden, discardAll.hidden] = [present, !Number(g.parked), !page.events];
    if (g.parked === '0') return fill(content, note('There are no parked messages.'));
    const to = (text, from) => link(text, 'group', {stream, name, from});
    refill(content,
      reasons?.length > 0 && reasonTable(reasons, g.parked, page.events && to),
      !page.events ? note(g.parked && `${count(g.parked, 'message')}. `, 'You are not allowed to read the parked messages.') : [
        h('div.card.events', null, page.events.map((e, i) => row(g.parkedStream, e, tools(e, from === 'start' && i === 0)))),
        h('p.foot', null, page.events.length < g.parked && `${number(page.events.length)} of `, `${count(g.parked, 'message')}, oldest first. `,
          'Open one to replay or discard the messages up to it. ', from !== 'start' && [to('Show the oldest.'), ' '], !page.end && to('Show later ones.', page.next)),
      ]);
    if (from !== 'start') content.querySelector('details')?.classList.add('target');
  }

  return {update, elements: [h('div.heading', null, h('h2', null, 'Parked messages'), h('div.tools', null, replayAll, discardAll)), outcome, content]};
}

// reasonTable links each reason to its oldest message, if to is given.
function reasonTable(reasons, total, to) {
  const counted = reasons.reduce((sum, r) => sum + Number(r.count), 0);
  const text = r => r.reason || 'No reason given';
  return h('div.reasons', null,
    table(['Reason', ' Messages', ' First parked', ' Last parked'],
      reasons.map(r => [to && r.first >= 0 ? to(text(r), `at ${r.first}`) : text(r), number(r.count), time(r.firstParked), time(r.lastParked)])),
    counted < total && h('p.foot', null, `These reasons cover ${number(counted)} of the ${count(total, 'message')}.`));
}
