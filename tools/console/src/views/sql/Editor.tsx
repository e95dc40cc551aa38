import { acceptCompletion, autocompletion, closeBrackets, closeBracketsKeymap } from "@codemirror/autocomplete";
import { defaultKeymap, history, historyKeymap } from "@codemirror/commands";
import { bracketMatching } from "@codemirror/language";
import { setDiagnostics } from "@codemirror/lint";
import { Compartment, EditorState } from "@codemirror/state";
import {
  EditorView,
  drawSelection,
  highlightActiveLineGutter,
  highlightSpecialChars,
  keymap,
  lineNumbers,
  placeholder,
} from "@codemirror/view";
import { useLayoutEffect, useRef } from "preact/hooks";
import { useStore } from "../../lib/store";
import { explainSelection, runSelection } from "./commands";
import { type Names, language } from "./completion";
import { editorTheme } from "./editorTheme";
import { cancel, errorMark, isRunning, text } from "./session";
import type { Span } from "./statements";

const languageSlot = new Compartment();
/** Kept while other views are shown, with its selection and undo history. */
let state: EditorState | undefined;

export function currentSelection(): Span {
  const { from = 0, to = 0 } = state?.selection.main ?? {};
  return { from, to };
}

const command = (key: string, effect: () => void) => ({ key, run: () => (effect(), true) });

/**
 * To type over highlighted text, Chromium would first add an element with an inline style, which the page's policy
 * forbids. So the editor makes that change itself.
 */
const typeOverSelection = EditorView.domEventHandlers({
  beforeinput({ inputType, data }, view) {
    const { from, to } = view.state.selection.main;
    if (inputType !== "insertText" || data === null || from === to) return false;
    const typed = () =>
      view.state.update(view.state.replaceSelection(data), { userEvent: "input.type", scrollIntoView: true });
    // An input handler may wrap the selection in brackets or quotes instead.
    if (!view.state.facet(EditorView.inputHandler).some((handler) => handler(view, from, to, data, typed)))
      view.dispatch(typed());
    return true;
  },
});

/** Outside the editor, the single-letter shortcuts work again. */
function cancelOrLeave(view: EditorView): boolean {
  if (isRunning()) cancel();
  else view.contentDOM.blur();
  return true;
}

function initialState(): EditorState {
  const keys = keymap.of([
    command("Mod-Enter", () => runSelection(currentSelection())),
    command("Mod-Shift-Enter", () => explainSelection(currentSelection(), false)),
    { key: "Escape", run: cancelOrLeave },
    // Tab does not indent, so that it can leave the editor.
    { key: "Tab", run: acceptCompletion },
    ...closeBracketsKeymap,
    ...defaultKeymap,
    ...historyKeymap,
  ]);
  const track = EditorView.updateListener.of((update) => {
    state = update.state;
    if (update.docChanged) text.set(update.state.doc.toString());
  });
  const extensions = [
    lineNumbers(),
    highlightActiveLineGutter(),
    highlightSpecialChars(),
    // Keeps the selection visible without the focus, since Run still applies to it.
    drawSelection(),
    history(),
    bracketMatching(),
    closeBrackets(),
    autocompletion({ icons: false }),
    placeholder("Write SQL here"),
    EditorView.contentAttributes.of({ "aria-label": "SQL" }),
    languageSlot.of(language()),
    editorTheme,
    keys,
    typeOverSelection,
    track,
  ];
  return EditorState.create({ doc: text.value, extensions });
}

export function Editor({ names }: { names?: Names }) {
  const host = useRef<HTMLDivElement>(null);
  const view = useRef<EditorView>(null);
  const sql = useStore(text);
  const mark = useStore(errorMark);

  useLayoutEffect(() => {
    if (!host.current) return;
    // In a shadow root CodeMirror adopts a style sheet. Elsewhere it adds a <style>, which the page's policy forbids.
    const root = host.current.attachShadow({ mode: "open" });
    const created = (view.current = new EditorView({ state: (state ??= initialState()), root, parent: root }));
    created.focus();
    return () => created.destroy();
  }, []);

  useLayoutEffect(() => view.current?.dispatch({ effects: languageSlot.reconfigure(language(names)) }), [names]);

  useLayoutEffect(() => {
    const editor = view.current;
    if (!editor || editor.state.doc.toString() === text.value) return;
    editor.dispatch({ changes: { from: 0, to: editor.state.doc.length, insert: text.value } });
    editor.focus();
  }, [sql]);

  const shownMark = mark?.text === sql ? mark : null;
  useLayoutEffect(() => {
    const editor = view.current;
    const diagnostics = shownMark ? [{ ...shownMark, severity: "error" as const }] : [];
    editor?.dispatch(
      setDiagnostics(editor.state, diagnostics),
      shownMark ? { effects: EditorView.scrollIntoView(shownMark.from) } : {},
    );
  }, [shownMark]);

  return <div ref={host} class="editor" />;
}
