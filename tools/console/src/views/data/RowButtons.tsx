import { Button } from "../../ui/Button";

interface Props {
  /** Editing then means resolving them. */
  hasSiblings: boolean;
  onEdit: () => void;
  onDelete: () => void;
}

export function RowButtons({ hasSiblings, onEdit, onDelete }: Props) {
  return (
    <>
      {hasSiblings ? (
        <Button kind="quiet" onClick={onEdit}>
          Resolve
        </Button>
      ) : (
        <Button kind="quiet" icon="edit" title="Edit" onClick={onEdit} />
      )}
      <Button kind="quiet" icon="trash" title="Delete" onClick={onDelete} />
    </>
  );
}
